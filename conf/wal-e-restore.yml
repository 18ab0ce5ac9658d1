# Bootstraps a new cluster from a WAL-E backup, recovered to a point in time. Merge this into pgquorum.yml after
# wal-e.yml, and take it out again when the new cluster has a backup; see docs/backup/own-tools.md.
#
# /etc/wal-e.d/origin names the prefix of the cluster that was backed up, and /etc/wal-e.d/env a new, empty one.

bootstrap:
  method: wal_e
  wal_e:
    # The backup must have ended before the target. `wal-e backup-list` prints the names.
    command: envdir /etc/wal-e.d/origin wal-e backup-fetch /var/lib/postgresql/13/main BACKUP_NAME
    no_params: true
    recovery_conf:
      restore_command: envdir /etc/wal-e.d/origin wal-e wal-fetch "%f" "%p"
      recovery_target_time: "2026-03-01 12:00:00+00"
      recovery_target_timeline: latest
