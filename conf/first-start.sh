#!/bin/bash
# bootstrap.post_initdb of `pgquorum container`: creates POSTGRES_DB and runs the first-start scripts, as the postgres
# image does. The server has no network, and the agent discards the data directory unless this exits with 0.
#
# usage: first-start.sh SCRIPT_DIRECTORY POSTGRES_PROGRAM DATA_DIRECTORY
set -Eeo pipefail
shopt -s nullglob

scripts=$1
PATH=$(dirname "$2"):$PATH
PGHOST=$(dirname "$0")
if [ -z "$POSTGRES_PASSWORD" ] && [ -n "$POSTGRES_PASSWORD_FILE" ]; then
    POSTGRES_PASSWORD=$(<"$POSTGRES_PASSWORD_FILE")
fi
export PGDATA=$3 PGHOST PGPORT=5432 PGUSER=$POSTGRES_USER PGPASSWORD=$POSTGRES_PASSWORD POSTGRES_PASSWORD
unset PGHOSTADDR PGSERVICE

# Scripts that were written for the postgres image call it by this name.
docker_process_sql() {
    psql --no-psqlrc --no-password --set ON_ERROR_STOP=1 --dbname "$POSTGRES_DB" "$@"
}

# A script that is sourced can exit, so only this status shows that all have run.
readonly ALL_DONE=97

run_scripts() {
    docker_process_sql --dbname postgres --quiet --set name="$POSTGRES_DB" <<'SQL'
SELECT format('CREATE DATABASE %I', :'name') WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = :'name') \gexec
SQL
    if [ -e "$scripts" ]; then
        ls "$scripts" >/dev/null # an unreadable directory would look empty
    fi
    for script in "$scripts"/*; do
        echo "first-start script $script"
        # shellcheck disable=SC1090
        case $script in
        *.sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
        *.sql) docker_process_sql --file "$script" ;;
        *.sql.gz) gzip --decompress --stdout "$script" | docker_process_sql ;;
        *.sql.xz) xz --decompress --stdout "$script" | docker_process_sql ;;
        *.sql.zst) zstd --decompress --stdout "$script" | docker_process_sql ;;
        *) echo "ignored: unknown suffix" ;;
        esac
    done
    exit $ALL_DONE
}

# The parameters of PGQUORUM_SETTINGS, quoted for pg_ctl's shell. This server has no standby, and must archive no WAL of
# a database that may be discarded.
options=
while IFS= read -r parameter; do
    options+=" -c '${parameter//\'/\'\\\'\'}'"
done <<END
${FIRST_START_PARAMETERS}listen_addresses=
port=$PGPORT
unix_socket_directories=$PGHOST
synchronous_standby_names=
archive_mode=off
END

trap 'pg_ctl stop --silent --mode immediate' EXIT
pg_ctl start --silent --timeout 3600 --options "$options"
# This script can outlive its agent, and the next agent may have started another server.
server=$(head -n 1 "$PGDATA/postmaster.pid")
stop() {
    [ "$(head -n 1 "$PGDATA/postmaster.pid")" = "$server" ] && pg_ctl stop --silent --timeout 3600 --mode "$1"
}
trap 'stop immediate' EXIT
run_scripts &
wait $! && status=0 || status=$?
if [ "$status" != $ALL_DONE ]; then
    echo "error: a first-start script in $scripts failed or called exit, so the new database is discarded" >&2
    exit 1
fi
stop fast
trap - EXIT
