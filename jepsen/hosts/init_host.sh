# shellcheck shell=sh
# Boots a host of the init profile: hides the machine's own PostgreSQL and systemd, which `init` and `join` look for.
# The arguments are those of host.sh.
set -eu
mount -t tmpfs -o mode=755 none /run
install -d -o postgres -g postgres /run/postgresql
if [ -d /etc/postgresql ]; then
  mount -t tmpfs -o mode=755 none /etc/postgresql
fi
exec sh "$(dirname "$0")/host.sh" "$@"
