# Archiving and standby creation with WAL-E, up to PostgreSQL 14. Merge this into pgquorum.yml on every node; see
# docs/backup/own-tools.md.

postgresql:
  parameters:
    archive_mode: "on"
    archive_command: envdir /etc/wal-e.d/env wal-e wal-push %p
    archive_timeout: 60s            # an idle primary archives its last commits after this time
  recovery_conf:
    restore_command: envdir /etc/wal-e.d/env wal-e wal-fetch "%f" "%p"
  # pg_basebackup takes over while there is no backup or the store is down.
  create_replica_methods: [wal_e, basebackup]
  wal_e:
    # In place of patroni_wale_restore. The directory is this node's postgresql.data_dir.
    command: envdir /etc/wal-e.d/env wal-e backup-fetch /var/lib/postgresql/13/main LATEST
    no_params: true
