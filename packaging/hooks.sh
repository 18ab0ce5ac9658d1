# shellcheck shell=sh
# What the .deb, the .rpm and the tarball do after installation and before removal. scripts/package puts these functions
# into their scripts. Nothing here deletes a database, a Raft directory or a configuration file.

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

# after_install PROGRAM: a running agent is replaced, and a stopped one stays stopped.
after_install() {
  has_systemd || return 0
  systemctl daemon-reload || true
  agent=$(systemctl show --property=MainPID --value pgquorum.service) || return 0
  if ! unit_runs "$1"; then
    echo "pgquorum.service does not run $1: an earlier installation overrides it." >&2
    echo "See \"From a source installation to the package\" in ${1%/bin/*}/share/doc/pgquorum/UPGRADING.md." >&2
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
