# Alerts for a pgquorum cluster; `rule_files:` in prometheus.yml. Scrape every node:
#   scrape_configs:
#   - job_name: pgquorum
#     static_configs:
#     - targets: ['10.0.0.1:8008', '10.0.0.2:8008', '10.0.0.3:8008']
# `runbook` is a page of the manual, in the repository or under /usr/share/doc/pgquorum.
groups:
- name: pgquorum
  rules:
  - alert: PgquorumNoPrimary
    expr: sum by (scope) ({__name__=~"patroni_primary|patroni_standby_leader"}) == 0
    for: 15s
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.scope }} has no primary"
      description: "Nothing can be written. `pgquorum explain` says why."
      runbook: docs/runbooks/no-primary.md
  - alert: PgquorumTwoPrimaries
    # During a switchover, the last scrapes of two nodes can both show a primary for up to one scrape interval.
    expr: count by (scope) (max by (scope, name) (patroni_primary) == 1) > 1
    for: 75s
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.scope }} has {{ $value }} primaries"
      description: "Their data diverges. Keep clients away from all but one."
      runbook: docs/runbooks/two-primaries.md
  - alert: PgquorumClusterDown
    # `up` has no scope, so it is taken from the last day's samples. Without any, the whole job counts as one cluster.
    expr: >-
      (count by (scope) (last_over_time(patroni_primary[1d]) and on (job, instance) up == 0)
      unless count by (scope) (patroni_primary))
      or on () max by (job) (up{job="pgquorum"}) == 0
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: "No node of {{ or $labels.scope $labels.job }} answers"
      description: "All agents or hosts are down, or Prometheus cannot reach them."
      runbook: docs/runbooks/node-down.md
  - alert: PgquorumNodeDown
    expr: up{job="pgquorum"} == 0
    for: 30s
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} does not answer"
      description: "The agent or the host is down."
      runbook: docs/runbooks/node-down.md
  - alert: PgquorumNoQuorum
    expr: pgquorum_quorum == 0
    for: 15s
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.name }} reaches no majority of the voters of {{ $labels.scope }}"
      runbook: docs/runbooks/no-majority.md
  - alert: PgquorumNoSuccessor
    expr: (pgquorum_successors == 0) and on (scope, name) (patroni_primary == 1 or patroni_standby_leader == 1)
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "No member could take over from {{ $labels.name }} in {{ $labels.scope }}"
      description: "`pgquorum explain` says why for each member."
      runbook: docs/runbooks/no-successor.md
  - alert: PgquorumNotStreaming
    expr: (patroni_replica == 1) and on (scope, name) (patroni_postgres_streaming == 0)
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.name }} does not stream"
      runbook: docs/runbooks/not-streaming.md
  - alert: PgquorumWalGone
    expr: pgquorum_wal_gone == 1
    labels: {severity: warning}
    annotations:
      summary: "The primary has removed WAL that {{ $labels.name }} needs"
      description: "`pgquorum reinit {{ $labels.scope }} {{ $labels.name }}` recreates it."
      runbook: docs/runbooks/not-streaming.md
  - alert: PgquorumReplicationLag
    expr: >-
      max by (scope) (patroni_xlog_location) - on (scope) group_right () patroni_xlog_replayed_location{}
      > 268435456 and on (scope, name) (patroni_replica == 1)
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.name }} is {{ $value | humanize1024 }}B behind"
      runbook: docs/runbooks/not-streaming.md
  - alert: PgquorumGuardDead
    expr: pgquorum_guard_alive == 0
    labels: {severity: critical}
    annotations:
      summary: "The guard of {{ $labels.name }} has died"
      description: "This node will not be promoted. Its agent exits, and must be restarted to get a new guard."
      runbook: docs/runbooks/node-down.md
  - alert: PgquorumSlotRetainsWal
    expr: pgquorum_slot_retained_bytes > 10737418240
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Slot {{ $labels.slot }} of {{ $labels.name }} keeps {{ $value | humanize1024 }}B of WAL"
      runbook: docs/runbooks/disk-full.md
  - alert: PgquorumArchivingFails
    expr: pgquorum_archive_failing == 1
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.name }} of {{ $labels.scope }} cannot archive WAL"
      description: "Point-in-time recovery falls behind and the disk fills. `pgquorum doctor` says why."
      runbook: docs/runbooks/archiving.md
  - alert: PgquorumArchiveBehind
    expr: pgquorum_archive_age_seconds > 900
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.name }} has WAL that has waited {{ $value | humanizeDuration }} for the archive"
      runbook: docs/runbooks/archiving.md
  - alert: PgquorumUnarchivedWalKept
    expr: pgquorum_archive_kept_bytes > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The former primary {{ $labels.name }} keeps {{ $value | humanize1024 }}B of unarchived WAL"
      description: "The archive has a gap until these files arrive. Keep this host and its disk."
      runbook: docs/runbooks/archiving.md
  # These two limits suit the default schedule. A cluster without backups reports 0, which raises no alert.
  - alert: PgquorumBackupOld
    expr: time() - (max by (scope) (pgquorum_backup_last_timestamp_seconds) > 0) > 2 * 86400
    labels: {severity: critical}
    annotations:
      summary: "The last backup of {{ $labels.scope }} is {{ $value | humanizeDuration }} old"
      runbook: docs/runbooks/backups.md
  - alert: PgquorumBackupUnproven
    expr: time() - (max by (scope) (pgquorum_backup_last_proof_timestamp_seconds) > 0) > 14 * 86400
    labels: {severity: warning}
    annotations:
      summary: "No backup of {{ $labels.scope }} has passed a restore test for {{ $value | humanizeDuration }}"
      runbook: docs/runbooks/backups.md
  - alert: PgquorumRepositoryFailing
    expr: pgquorum_backup_repository_failing == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.name }} of {{ $labels.scope }} cannot use the backup repository"
      runbook: docs/runbooks/backups.md
  - alert: PgquorumRepositoryFull
    expr: min by (scope) (pgquorum_backup_repository_free_bytes / (pgquorum_backup_repository_size_bytes > 0)) < 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The backup repository of {{ $labels.scope }} has {{ $value | humanizePercentage }} free"
      runbook: docs/runbooks/backups.md
  - alert: PgquorumSlotGap
    expr: max by (scope, slot) (increase(pgquorum_slot_gaps_total[10m])) > 0
    labels: {severity: critical}
    annotations:
      summary: "Slot {{ $labels.slot }} of {{ $labels.scope }} has a new generation: its consumer must start over"
      description: "`pgquorum slots` says which. The consumer must start over with a snapshot."
      runbook: docs/runbooks/slot-gap.md
  - alert: PgquorumCertificateExpiresSoon
    expr: >-
      pgquorum_certificate_expiry_timestamp_seconds - time() < 21 * 86400 >= 3 * 86400
      unless pgquorum_certificate_warning_timestamp_seconds > time()
    labels: {severity: warning}
    annotations:
      summary: "The certificate in {{ $labels.setting }} of {{ $labels.name }} expires within 21 days"
      runbook: docs/runbooks/certificates.md
  - alert: PgquorumCertificateExpires
    expr: pgquorum_certificate_expiry_timestamp_seconds - time() < 3 * 86400
    labels: {severity: critical}
    annotations:
      summary: "The certificate in {{ $labels.setting }} of {{ $labels.name }} expires within 3 days, or has expired"
      runbook: docs/runbooks/certificates.md
  - alert: PgquorumRaftCredentialsFailing
    expr: pgquorum_raft_credentials_failing == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.name }} could not reconnect to a member with its reloaded secret or certificate"
      runbook: docs/runbooks/certificates.md
  - alert: PgquorumReloadFailed
    expr: pgquorum_reload_failed == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.name }} has refused to reload its configuration file"
      runbook: docs/runbooks/certificates.md
  - alert: PgquorumConfigurationError
    expr: pgquorum_config_refused == 1 or pgquorum_config_fallback == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "PostgreSQL on {{ $labels.name }} does not run with its configuration"
      runbook: docs/settings.md
  - alert: PgquorumVirtualIp
    expr: pgquorum_vip_failing == 1 or pgquorum_vip_conflict == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.name }} cannot manage the virtual IP, or another machine answers for it"
      runbook: docs/virtual-ip.md
  - alert: PgquorumPgbouncerFailing
    expr: pgquorum_pgbouncer_failing == 1 or pgquorum_pgbouncer_paused == 1
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: "PgBouncer at {{ $labels.address }} is paused, or {{ $labels.name }} cannot manage it"
      runbook: docs/pgbouncer.md
  - alert: PgquorumTimelineSkipped
    expr: >-
      max by (scope) (pgquorum_timelines_skipped)
      > max by (scope) (max_over_time(pgquorum_timelines_skipped[1h] offset 1h))
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.scope }} has skipped a timeline ID: take a new base backup"
      runbook: docs/runbooks/timeline-gap.md
  - alert: PgquorumHistoryNotArchived
    expr: pgquorum_history_files_unarchived > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The WAL archive of {{ $labels.name }} may lack a timeline history file"
      runbook: docs/runbooks/timeline-gap.md
  - alert: PgquorumPaused
    expr: max by (scope) (patroni_is_paused) == 1
    for: 1h
    labels: {severity: info}
    annotations:
      summary: "{{ $labels.scope }} is in maintenance mode: automatic failover is off"
      runbook: docs/runbooks/no-successor.md
  - alert: PgquorumFailover
    # The promoted node reports the cause. A new timeline for which none is reported counts as a failover too, as after
    # an outage of all hosts or on an older release. `for` gives the report time to arrive.
    expr: >-
      time() - max by (scope) (max_over_time(pgquorum_takeover_timestamp_seconds{cause!="switchover"}[10m])) < 600
      or (max by (scope) (max_over_time(patroni_postgres_timeline[10m]))
      > (max by (scope) (max_over_time(patroni_postgres_timeline[1d] offset 10m)) > 0)
      unless time() - max by (scope) (max_over_time(pgquorum_takeover_timestamp_seconds[15m])) < 900)
    for: 90s
    labels: {severity: info}
    annotations:
      summary: "The leader of {{ $labels.scope }} has changed"
      description: "`pgquorum history --phases` shows when and why."
      runbook: docs/runbooks/leader-changed.md
  # Every other finding of `pgquorum doctor`, once for the cluster however many nodes report it. Left out are the codes
  # that an alert above covers, and the risks that an owner may have chosen.
  - alert: PgquorumFindingWrong
    expr: >-
      max by (scope, code, member) (pgquorum_finding{level="wrong",
      code!~"no_primary|no_majority|no_successor|wal_gone|guard_dead|archiving_fails|slot_gap",
      code!~"certificate_expired|raft_credentials_failing|config_refused|config_fallback",
      code!~"vip_failing|vip_conflict|pgbouncer_failing"})
      unless on (scope, member)
      label_replace(last_over_time(patroni_primary[1d]) and on (job, instance) up == 0, "member", "$1", "name", "(.*)")
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.scope }}: {{ $labels.code }}{{ with $labels.member }} on {{ . }}{{ end }}"
      description: "`pgquorum doctor` says what happened and what to do."
      runbook: docs/reference/findings.md
  - alert: PgquorumFindingRisk
    expr: >-
      max by (scope, code, member) (pgquorum_finding{level="risk",
      code!~"no_standby|no_spare_voter|not_streaming|paused|unarchived_wal_kept|timeline_skipped|history_not_archived",
      code!~"certificate_expires|reload_failed|pgbouncer_paused|pgbouncer_paused_by_operator",
      code!~"asynchronous|local_commits|slow_failover|too_few_voters|even_voters|watchdog_nowayout"})
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.scope }}: {{ $labels.code }}{{ with $labels.member }} on {{ . }}{{ end }}"
      description: "`pgquorum doctor` says what happened and what to do."
      runbook: docs/reference/findings.md
