# Archiving and standby creation with pgBackRest. Merge this into pgquorum.yml on every node;
# see docs/backup/own-tools.md.

postgresql:
  parameters:
    archive_mode: "on"
    archive_command: pgbackrest --stanza=main archive-push %p
    archive_timeout: 60s            # an idle primary archives its last commits after this time
  recovery_conf:
    restore_command: pgbackrest --stanza=main archive-get %f "%p"
  # pg_basebackup takes over while there is no backup or the repository is down.
  create_replica_methods: [pgbackrest, basebackup]
  pgbackrest:
    # The newest full backup; docs/backup/own-tools.md says when an incremental one is safe.
    command: >-
      sh -c 'exec pgbackrest --stanza=main --delta restore
      --set="$(pgbackrest --stanza=main info | sed -n "s/.*full backup: //p" | tail -n 1)"'
    keep_data: true                 # --delta copies only the files that differ
    no_params: true
