#!/bin/sh
# Adds pgquorum's package repository with its key, and installs or upgrades pgquorum. It starts no cluster.
#   sudo sh install.sh [--without-postgresql]
# The option is for a witness, or for a PostgreSQL from elsewhere.
set -eu
url='@url@'
fingerprint='@fingerprint@'
key='@key@'

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

# apt_source DIRECTORY_OF_THE_KEY
apt_source() {
  printf '%s\n' 'Types: deb' "URIs: $url" 'Suites: stable' 'Components: main' \
    "Architectures: $(dpkg --print-architecture)" "Signed-By: $1/pgquorum.asc"
}

# A source that apt cannot read or verify would make every later update fail, so it is tried in a directory of its own.
try_apt_source() {
  trial=$(mktemp -d)
  trap 'rm -rf "$trial"' EXIT
  chmod 755 "$trial"
  mkdir -p "$trial/lists/partial" "$trial/sources"
  echo "$key" >"$trial/pgquorum.asc"
  apt_source "$trial" >"$trial/sources/pgquorum.sources"
  apt-get -q update -o APT::Update::Error-Mode=any -o Dir::Etc::SourceList=/dev/null \
    -o "Dir::Etc::SourceParts=$trial/sources" -o "Dir::State::Lists=$trial/lists" -o "Dir::Cache=$trial"
}

with_apt() {
  export DEBIAN_FRONTEND=noninteractive
  if [ "${url%%:*}" = https ] && [ ! -e /etc/ssl/certs/ca-certificates.crt ]; then
    apt-get -q update
    apt-get -q -y -o DPkg::Lock::Timeout=300 install ca-certificates
  fi
  try_apt_source || fail "the repository at $url cannot be read, or is not signed with this key; it was not added"
  mkdir -p /etc/apt/keyrings
  echo "$key" >/etc/apt/keyrings/pgquorum.asc
  apt_source /etc/apt/keyrings >/etc/apt/sources.list.d/pgquorum.sources
  apt-get -q update || echo "install.sh: apt could not update every source; trying the installation anyway" >&2
  apt-get -q -y -o DPkg::Lock::Timeout=300 -o "APT::Install-Recommends=$recommended" install pgquorum
}

with_dnf() {
  mkdir -p /etc/pki/rpm-gpg /etc/yum.repos.d
  echo "$key" >/etc/pki/rpm-gpg/RPM-GPG-KEY-pgquorum
  # With skip_if_unavailable, an outage of this repository does not stop the host's other updates.
  printf '%s\n' '[pgquorum]' 'name=pgquorum' "baseurl=$url" 'gpgcheck=1' 'repo_gpgcheck=1' 'skip_if_unavailable=1' \
    'gpgkey=file:///etc/pki/rpm-gpg/RPM-GPG-KEY-pgquorum' >/etc/yum.repos.d/pgquorum.repo
  if rpm --quiet --query pgquorum; then action=upgrade; else action=install; fi
  dnf -y --refresh --setopt=pgquorum.skip_if_unavailable=0 "--setopt=install_weak_deps=$recommended" $action pgquorum
}

main() {
  case $* in
    '') recommended=true ;;
    --without-postgresql) recommended=false ;;
    *) fail "usage: sudo sh install.sh [--without-postgresql]" ;;
  esac
  [ "$(id -u)" = 0 ] || fail "run it as root: sudo sh install.sh"
  case $(uname -m) in
    x86_64 | aarch64) ;;
    *) fail "there are packages only for amd64 and arm64" ;;
  esac
  umask 022
  echo "Adding $url, with the key $fingerprint."
  if command -v apt-get >/dev/null; then
    with_apt
  elif command -v dnf >/dev/null; then
    with_dnf
  else
    fail "this host has neither apt nor dnf; use a tarball from $url/releases/"
  fi
  echo "$(/usr/bin/pgquorum --version) is installed. On a new host, run: sudo pgquorum init, or sudo pgquorum join TOKEN"
}

# Nothing runs before this line, so a download that was cut short does nothing.
{ main "$@" </dev/null; }
