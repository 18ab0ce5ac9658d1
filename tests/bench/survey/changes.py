"""The commands and routes that change something. The rows of a story run in order, and leave the cluster as it was."""

from survey import hosts
from survey.row import Row, command, route

LATER = "2099-01-01T03:00:00+00:00"
NEW_PASSWORD = "at \"$PLAIN_PRIMARY\" \"alter role app password 'new'\""
ROLE_PASSWORDS = f"{NEW_PASSWORD}; {NEW_PASSWORD}"  # of the superuser and the replication role
SCHEDULE_RESTART = f'pgquorum restart "$STANDBY" --scheduled {LATER} --force'
SCHEDULE_SWITCHOVER = f"pgquorum switchover --scheduled {LATER} --force"
EDIT_RULES = 'echo "# a rule" >>pg_hba.conf; reload_all'
TOKEN_ID = "$(cat token.id)"
NEW_TOKEN = "pgquorum token create; pgquorum token list -f tsv | tail -n 1 | cut -f 1 >token.id"
THREE_STAGES = "for stage in accept use withdraw; do store $stage; reload_all; done"
TWO_STAGES = "for stage in trust present; do store $stage; reload_all; done"
NEW_CERTIFICATES = "new_certificate authority; for port in $PORTS; do signed_certificate localhost; done"

SETTINGS = [
    [command("edit-config", "set_everywhere work_mem 8MB", "--force -p work_mem=8MB")],
    [route("PATCH /config", "set_everywhere work_mem 9MB", body='{"postgresql": {"parameters": {"work_mem": "9MB"}}}')],
    [Row("PUT /config", 'api PUT "$API/config" --data @config.json', "set_everywhere work_mem 10MB",
         before="api_as_admin GET \"$API/config\" | sed -E 's/(\"work_mem\": ?\")[0-9]+/\\110/' >config.json")],
    [Row("allow (a network)", "pgquorum allow 192.0.2.0/24", EDIT_RULES),
     command("allow --remove", EDIT_RULES, "192.0.2.0/24")],
    [command("reload", "reload_all", "--force")],
    [route("POST /reload", 'pg_ctl reload -D "$PLAIN_PRIMARY"')],
    [command("readdress", "store address; reload_all")],
    [command("pause --wait", "store paused"), command("resume --wait", "store resumed")],
    [command("token create", "store token"),
     command("token revoke", "store revoked", TOKEN_ID, before=NEW_TOKEN)],
    [Row("POST /tokens", "on_socket POST /tokens --data '{}'", "store token"),
     Row("DELETE /tokens", f"on_socket DELETE /tokens/{TOKEN_ID}", "store revoked", before=NEW_TOKEN)],
    [command("notify command", "/bin/true; store channel", "/bin/true"),
     command("notify test", "/bin/true"),
     Row("POST /notify", "on_socket POST '/notify?channel=command'", "/bin/true"),
     command("notify off", "store off", "command")],
    [command("reserve release", f"{EDIT_RULES}; store released", "--force"),
     command("reserve admit", f"{EDIT_RULES}; for port in $PORTS; do fallocate -l 1M reserve; done")],
    [command("flush restart", "store canceled", "--force", before=SCHEDULE_RESTART)],
    [route("DELETE /restart", "store canceled", at="$STANDBY_API", before=SCHEDULE_RESTART)],
    [command("flush switchover", "store canceled", "--force", before=SCHEDULE_SWITCHOVER)],
    [route("DELETE /switchover", "store canceled", before=SCHEDULE_SWITCHOVER)],
]

SECRETS = [
    [command("database password", NEW_PASSWORD, "app")],
    [command("database repair-roles", ROLE_PASSWORDS)],
    [command("rotate raft", THREE_STAGES, "--force")],
    [command("rotate api", THREE_STAGES, "--force")],
    [command("rotate database", f"{ROLE_PASSWORDS}; {THREE_STAGES}", "--force")],
    [command("rotate authority", f"{NEW_CERTIFICATES}; {THREE_STAGES}", "--now --force")],
    [command("rotate", f"{NEW_CERTIFICATES}; {ROLE_PASSWORDS}; {THREE_STAGES}", "--now --force")],
    [command("certificate install", f"openssl verify -CAfile authority.crt localhost.crt; {TWO_STAGES}",
             "--name localhost --force chain.crt localhost.key",
             before=f"{NEW_CERTIFICATES}; cat localhost.crt authority.crt >chain.crt"),
     command("certificate remove", TWO_STAGES, "--force")],
]

DATABASES = [
    [command("database create", "at \"$PLAIN_PRIMARY\" \"create role shop login password 'new'\""
             " -c 'create database shop owner shop' -c 'revoke all on database shop from public'", "shop")],
    [command("database import", 'at "$PLAIN_PRIMARY" "create database imported";'
             ' pg_restore -h "$PLAIN_PRIMARY.socket" -p 5432 -d imported app.dump;'
             ' at "$PLAIN_PRIMARY" analyze -d imported',
             "app.dump --dbname imported", before="pg_dump -Fc -f app.dump -t 't?' -t 't??' -t orders app")],
]

SERVERS = [
    [command("restart", "restart_standby", '"$STANDBY" --force')],
    [route("POST /restart", 'restart "$PLAIN_STANDBY"', at="$STANDBY_API")],
    [route("POST /members", 'restart "$PLAIN_STANDBY"', "/$STANDBY/restart")],
    [command("restart --rolling", "restart_standby; restart_standby; switch_over", "--force")],
    [command("switchover", "switch_over", "--force")],
    [Row("POST /switchover", 'api POST "$API/switchover" --data "{\\"leader\\": \\"$PRIMARY\\"}"', "switch_over")],
    [command("failover", "switch_over", '--candidate "$STANDBY" --force')],
    [Row("POST /failover", 'api POST "$API/failover" --data "{\\"candidate\\": \\"$STANDBY\\"}"', "switch_over")],
    [Row("restart-agent", hosts.restart_agent, hosts.kill_and_start_agent)],
    [Row("run (a stopped standby)", hosts.start_standby, 'start "$PLAIN_STANDBY"; streaming "$PLAIN_STANDBY"',
         before=hosts.stop_standby)],
    [command("scrub", 'for port in $PORTS; do pg_checksums --check -D "$PLAIN_STANDBY"; done', "--fast",
             before='stop "$PLAIN_STANDBY"', after='start "$PLAIN_STANDBY"')],
]

BACKUPS = [
    [command("backup setup --keep", "store keep; plain_backrest check", "7d --force")],
    [command("backup now --full", "plain_backrest backup --type=full"),
     command("backup now", "plain_backrest backup --type=incr")],
    [command("backup verify", "prove_backup")],
    [command("restore find", "dump_newest_segment", '--since "$(cat since)"',
             before="date -Is >since; restore_point searched")],
    [command("restore --to-point", "restore_copy whole", "whole --new-directory --force", before="restore_point whole"),
     command("restore psql", "at \"$PWD/copy\" 'select 1'", "-- -c 'select 1'"),
     command("restore dump", 'pg_dump -h "$PWD/copy.socket" -p 5432 -t orders app', "--dbname app --table orders"),
     command("restore cancel", 'discard "$PWD/copy"', "--force")],
    [command("restore table", 'restore_copy rows; pg_dump -h "$PWD/copy.socket" -p 5432 -a -t orders app >orders.sql;'
             " at \"$PLAIN_PRIMARY\" 'delete from orders' -f orders.sql -1 -d app; discard \"$PWD/copy\"",
             "orders --dbname app --to-point rows --force", before="restore_point rows")],
]

MEMBERS = [
    [Row("init", hosts.init, f'initdb -k -D new; {NEW_CERTIFICATES}; start "$PWD/new" "-c listen_addresses=";'
         ' discard "$PWD/new"')],
    [command("reinit", "recreate_standby", '"$STANDBY" --force --wait')],
    [Row("join", hosts.join, 'clone "$PWD/new"'),
     Row("remove", hosts.remove_newest, 'store removed; reload_all', before=hosts.stop_newest),
     Row("reset", hosts.reset_newest, 'mv new new.former', before='stop "$PWD/new"', after=hosts.forget_newest)],
]

# Only one member is left after it.
LAST = [Row("takeover", hosts.take_over, "at \"$PLAIN_STANDBY\" 'select pg_promote()'", before=hosts.lose_majority)]

STORIES = [*SETTINGS, *DATABASES, *SERVERS, *BACKUPS, *SECRETS, *MEMBERS, LAST]
