# Bootstraps a new cluster from a pgBackRest backup, recovered to a point in time. Merge this into pgquorum.yml
# after pgbackrest.yml, and take it out again when the new cluster has a full backup; see docs/backup/own-tools.md.

bootstrap:
  method: pgbackrest
  pgbackrest:
    # pgBackRest selects the last backup that ended before the target.
    command: pgbackrest --stanza=main --type=time --target="2026-03-01 12:00:00+00" restore
    no_params: true
    keep_existing_recovery_conf: true   # pgBackRest writes the recovery settings

postgresql:
  # A standby could not follow the new timeline from a backup that was taken after the target.
  create_replica_methods: [basebackup]
