# shellcheck shell=bash disable=SC2153,SC2154
# The functions of the tables' scripts. site.py sets the variables.

# ---- pgquorum ----

pgquorum() { "$PROGRAM" -c "$CONFIG" "$@"; }
on_standby() { CONFIG=$STANDBY_CONFIG "$@"; }
on_socket() { curl -sS --fail-with-body --unix-socket "$RAFT/api.sock" -X "$1" "http://localhost$2" "${@:3}"; }

# METHOD ADDRESS/PATH [OPTIONS]. As a monitor reads: without TLS or a password.
api() {
    if [ "$1" = GET ]; then
        curl -sS --fail-with-body "http://$2"
    else
        api_as_admin "$@"
    fi
}
api_as_admin() { curl -sS --fail-with-body --cacert "$CA" -u "$API_LOGIN" -X "$1" "https://$2" "${@:3}"; }

# A finding such as a slot without a consumer is an answer too.
or_status() { "${@:2}" || [ $? = "$1" ]; }

# ---- by hand, on the cluster's own servers ----

sql() { psql -XqAt -v ON_ERROR_STOP=1 "$@"; }
ask() { sql -c "$@"; }
ask_all() { for port in $PORTS; do ask "$1" -p "$port"; done; }
roles() { ask_all 'select pg_is_in_recovery(), pg_last_wal_replay_lsn(), timeline_id from pg_control_checkpoint()'; }
replication() { roles && ask 'table pg_stat_replication'; }
all_slots() { ask_all 'table pg_replication_slots'; }
sessions() { ask 'table pg_stat_activity; table pg_locks; table pg_stat_database' "$@"; }
timelines() { cat "$DATA"/pg_wal/*.history | tail -n 100; }
repository() { pgbackrest --config="$RAFT/backup/pgbackrest.conf" --stanza=main --log-level-console=warn "$@"; }

# In the 20 largest databases, as `activity` does.
largest_tables() {
    for name in $(ask 'select datname from pg_database where datallowconn order by pg_database_size(oid) desc limit 20'); do
        ask "select relname, pg_total_relation_size(oid) from pg_class where relkind in ('r', 'm') order by 2 desc limit 5" -d "$name"
    done
}

checkup() {
    replication && all_slots && df "$DATA"
    ask_all 'table pg_stat_archiver; table pg_file_settings; select datname, age(datfrozenxid) from pg_database'
}

# What only pgquorum knows has no way by hand. The least that it could cost is a file, written durably on each host.
store() { for port in $PORTS; do echo "$*" >"note-$port" && sync "note-$port"; done; }
recall() { cat "$CONFIG"; }

new_certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "/CN=$1" \
        -addext "subjectAltName=DNS:$1" -keyout "$1.key" -out "$1.crt" "${@:2}"
}
signed_certificate() { new_certificate "$1" -CA authority.crt -CAkey authority.key -addext basicConstraints=CA:FALSE; }

# ---- by hand, on the plain servers in the directories $PLAIN_PRIMARY and $PLAIN_STANDBY ----

at() { ask "$2" -h "$1.socket" -p 5432 "${@:3}"; }
until_true() { until [ "$(at "$1" "$2")" = t ]; do sleep 0.02; done; }
start() { mkdir -p "$1.socket" && pg_ctl start -D "$1" -l "$1.log" -t 900 -o "-k $1.socket -p 5432 ${2-}"; }
stop() { pg_ctl stop -D "$1" -t 900 -m "${2-fast}"; }
streaming() { until_true "$1" "select status = 'streaming' from pg_stat_wal_receiver"; }
restart() { stop "$1" && start "$1"; }
restart_standby() { restart "$PLAIN_STANDBY" && streaming "$PLAIN_STANDBY"; }
reload_all() { for data in "$PLAIN_PRIMARY" "$PLAIN_STANDBY" "$PLAIN_STANDBY"; do pg_ctl reload -D "$data"; done; }

plain_backrest() {
    pgbackrest --config="$PWD/pgbackrest.conf" --stanza=plain --pg1-path="$PLAIN_PRIMARY" \
        --pg1-socket-path="$PLAIN_PRIMARY.socket" "$@"
}

# NAME VALUE, on three servers
set_everywhere() {
    for data in "$PLAIN_PRIMARY" "$PLAIN_STANDBY" "$PLAIN_STANDBY"; do
        at "$data" "alter system set $1 = '$2'" -c 'select pg_reload_conf()'
    done
}

# STANDBY PRIMARY
follow() {
    echo "primary_conninfo = 'host=$2.socket port=5432'" >"$1/postgresql.auto.conf"
    touch "$1/standby.signal"
    start "$1"
    streaming "$1"
}
clone() { pg_basebackup -p 5432 -h "$PLAIN_PRIMARY.socket" -D "$1" -c fast && follow "$1" "$PLAIN_PRIMARY"; }
discard() { stop "$1" immediate && rm -r "$1"; }
recreate_standby() { discard "$PLAIN_STANDBY" && clone "$PLAIN_STANDBY"; }

switch_over() {
    at "$PLAIN_PRIMARY" checkpoint
    stop "$PLAIN_PRIMARY"
    at "$PLAIN_STANDBY" 'select pg_promote()'
    follow "$PLAIN_PRIMARY" "$PLAIN_STANDBY"
}

start_copy() { start "$PWD/copy" "-c listen_addresses= -c hba_file=$PWD/pg_hba.conf -c synchronous_standby_names="; }

# NAME: the directory "copy", from the cluster's own backups, replayed up to that restore point
restore_copy() {
    repository restore --pg1-path="$PWD/copy" --archive-mode=off --type=name --target="$1"
    start_copy
    until_true "$PWD/copy" "select pg_get_wal_replay_pause_state() = 'paused'"
}

# NAME: a restore point that the archive has
restore_point() {
    ask "select pg_create_restore_point('$1')"
    ask 'delete from orders where id in (select id from orders limit 20)' -d app
    segment=$(ask 'select pg_walfile_name(pg_switch_wal())')
    until [ -e "$DATA/pg_wal/archive_status/$segment.done" ]; do sleep 0.05; done
}

prove_backup() {
    repository restore --pg1-path="$PWD/copy" --archive-mode=off
    start_copy
    until_true "$PWD/copy" 'select not pg_is_in_recovery()'
    pg_amcheck -p 5432 -h "$PWD/copy.socket" --all --install-missing
    stop "$PWD/copy"
    pg_checksums --check -D copy
    rm -r copy
}

dump_newest_segment() {
    segment=$(ask 'select last_archived_wal from pg_stat_archiver')
    repository archive-get "$segment" "$PWD/$segment"
    or_status 1 pg_waldump "$segment"
}
