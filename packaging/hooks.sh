# shellcheck shell=sh
# What the .deb, the .rpm and the tarball do around an installation and before removal. scripts/package puts these functions
# into their scripts, with the texts of release.h. Nothing here deletes a database, a Raft directory or a configuration file.

previous_release='@previous@'
ways_up='@ways_up@'

# A witness has no PostgreSQL package to create the user. Arguments are for useradd, as that package would give them.
create_user() {
  getent group postgres >/dev/null || groupadd --system postgres
  getent passwd postgres >/dev/null ||
    useradd --system --gid postgres --no-create-home --shell /bin/bash --comment "PostgreSQL administrator" "$@" postgres
  [ -e /etc/pgquorum ] || install -d -o postgres -g postgres -m 0700 /etc/pgquorum
}

has_systemd() { [ -d /run/systemd/system ]; }

# unit_runs PROGRAM
unit_runs() { systemctl show --property=ExecStart pgquorum.service | grep -q -F "path=$1 ;"; }

# Debian's way to keep packages from touching services (invoke-rc.d(8)).
policy_forbids() {
  [ -x /usr/sbin/policy-rc.d ] || return 1
  verdict=0
  /usr/sbin/policy-rc.d pgquorum "$1" || verdict=$?
  [ $verdict -eq 101 ]
}

# is_before RELEASE OTHER
is_before() { ! printf '%s\n' "$2" "$1" | sort --version-sort --check=quiet; }

# node_files PROGRAM: the configuration files of this host's agents, running or not.
node_files() {
  printf '%s\n' /etc/pgquorum/*.yml /var/lib/pgquorum/config/pgquorum.yml
  if has_systemd; then
    systemctl show --all --property=ExecStart '*.service' | sed -n -E "s#.* argv\[\]=$1 (run|witness) ([^;]+) ;.*#\2#p"
  fi
}

# member_hosts PROGRAM FILE: from the Raft directory, which some releases read only as its owner.
member_hosts() {
  runuser -u "$(stat -L -c %U "$2")" -- "$1" -c "$2" raft inspect 2>/dev/null |
    sed -n -E '/^membership, since/,$ s/^  [0-9]+ +(voter|no vote|spare) +(\S+):[0-9]+ .*/\2/p' | paste -s -d ,
}

# cluster_name COMMAND...: nothing if no agent answers.
cluster_name() { "$@" list --format tsv 2>/dev/null | sed -n '2s/\t.*//p'; }

# former_agent_runs SCOPE COMMAND...: on any member, an agent of a release before this one answers.
former_agent_runs() {
  name=$1
  shift
  for release in $("$@" version "$name" 2>/dev/null | sed -n -E 's/.*: pgquorum (\S+).*/\1/p; s/.*: Patroni .*/0/p'); do
    is_before "$previous_release" "$release" || return 0
  done
  return 1
}

# too_old_members PROGRAM FILE: a line for each other member whose record names a release that is too old. Once all
# former agents are stopped, as for an upgrade in a pause, there is nothing left to be cut off from.
too_old_members() {
  own=$(sed -n -E "s/^name: *[\"']?([^\"' ]+).*/\1/p" "$2")
  hosts=$(member_hosts "$1" "$2")
  set -- "$1" -c "$2"
  scope=$(cluster_name "$@")
  if [ -z "$scope" ] && [ -n "$hosts" ]; then # this host's agent is down, and its file need not name the others
    set -- "$@" -d "$hosts"
    scope=$(cluster_name "$@")
  fi
  if [ -z "$scope" ] || ! former_agent_runs "$scope" "$@"; then return 0; fi
  "$@" state 2>/dev/null |
    sed -n -E '/^  "members\//,/^  \}/ { /^  "/h; /^    "version"/ { G; s/.*: "(.*)",\n  "members\/(.*)": \{/\1 \2/p } }' |
    while read -r release name; do
      if [ "$name" != "$own" ] && is_before "$release" "$previous_release"; then
        echo "  $name of cluster $scope runs $release"
      fi
    done
}

# before_install PROGRAM: fails if the new agent, which starts at the next reboot at the latest, would refuse another
# member. Only the program that is to be replaced can be asked.
before_install() {
  installed=$("$1" --version 2>/dev/null) || return 0
  if is_before "$previous_release" "${installed##* }"; then return 0; fi
  members=$(node_files "$1" | sort -u | while read -r file; do
    if [ -f "$file" ]; then too_old_members "$1" "$file" </dev/null; fi
  done)
  [ -n "$members" ] || return 0
  cat >&2 <<END
pgquorum @version@ was not installed, because it cannot share a cluster with these members:
$members
$installed stays in place. A member that is down must be upgraded or removed.
$ways_up.
CHANGELOG.md has the steps for each release.
END
  return 1
}

# after_install PROGRAM: a running agent is replaced, and a stopped one stays stopped.
after_install() {
  has_systemd || return 0
  systemctl daemon-reload || true
  agent=$(systemctl show --property=MainPID --value pgquorum.service) || return 0
  if ! unit_runs "$1"; then
    doc=${1%/bin/*}/share/doc/pgquorum
    echo "pgquorum.service does not run $1: an earlier installation overrides it." >&2
    echo "See $doc/docs/upgrade/updates.md#from-a-source-installation-to-the-package." >&2
  elif [ "$agent" != 0 ]; then
    config=$(tr '\0' '\n' <"/proc/$agent/cmdline" | sed -n 3p)
    if policy_forbids restart || ! "$1" restart-agent --config-file "$config"; then
      echo "pgquorum is installed, but its agent may be the old one. To replace it: pgquorum restart-agent" >&2
    fi
  fi
}

# before_removal PROGRAM: an orderly stop, in which a primary hands over.
before_removal() {
  if has_systemd && unit_runs "$1"; then
    # The name may be an alias of pgquorum-container.service, which `disable` removes.
    unit=$(systemctl show --property=Id --value pgquorum.service) || return 0
    systemctl --quiet disable "$unit" || true
    policy_forbids stop || systemctl stop "$unit" || true
  fi
}
