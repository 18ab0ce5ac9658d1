# promtool test rules: the alerts of conf/prometheus-rules.yml fire when they should, and only then.
rule_files:
- ../../conf/prometheus-rules.yml
evaluation_interval: 15s
tests:
- name: a healthy cluster is silent
  interval: 5s
  input_series: &healthy
  - {series: 'patroni_primary{scope="c",name="a"}', values: '1x60'}
  - {series: 'patroni_primary{scope="c",name="b"}', values: '0x60'}
  - {series: 'patroni_replica{scope="c",name="a"}', values: '0x60'}
  - {series: 'patroni_replica{scope="c",name="b"}', values: '1x60'}
  - {series: 'patroni_postgres_streaming{scope="c",name="a"}', values: '0x60'}
  - {series: 'patroni_postgres_streaming{scope="c",name="b"}', values: '1x60'}
  - {series: 'patroni_xlog_location{scope="c",name="a"}', values: '1000000000x60'}
  - {series: 'patroni_xlog_location{scope="c",name="b"}', values: '0x60'}
  - {series: 'patroni_xlog_replayed_location{scope="c",name="a"}', values: '0x60'}
  - {series: 'patroni_xlog_replayed_location{scope="c",name="b"}', values: '1000000000x60'}
  - {series: 'pgquorum_successors{scope="c",name="a"}', values: '1x60'}
  - {series: 'pgquorum_epoch{scope="c",name="a"}', values: '7x60'}
  - {series: 'pgquorum_quorum{scope="c",name="a"}', values: '1x60'}
  alert_rule_test:
  - {eval_time: 4m, alertname: PgquorumNoPrimary}
  - {eval_time: 4m, alertname: PgquorumNoSuccessor}
  - {eval_time: 4m, alertname: PgquorumNotStreaming}
  - {eval_time: 4m, alertname: PgquorumReplicationLag}
  - {eval_time: 4m, alertname: PgquorumFailover}
  - {eval_time: 4m, alertname: PgquorumNoQuorum}
  - {eval_time: 4m, alertname: PgquorumTwoPrimaries}
  - {eval_time: 4m, alertname: PgquorumClusterDown}
- name: a standby cluster has a leader that is no primary
  interval: 5s
  input_series:
  - {series: 'patroni_primary{scope="c",name="a"}', values: '0x60'}
  - {series: 'patroni_primary{scope="c",name="b"}', values: '0x60'}
  - {series: 'patroni_standby_leader{scope="c",name="a"}', values: '1x60'}
  - {series: 'patroni_standby_leader{scope="c",name="b"}', values: '0x60'}
  alert_rule_test:
  - {eval_time: 4m, alertname: PgquorumNoPrimary}
- name: the primary is lost, the standby lags and does not stream
  interval: 5s
  input_series:
  - {series: 'patroni_primary{scope="c",name="a"}', values: '0x60'}
  - {series: 'patroni_primary{scope="c",name="b"}', values: '0x60'}
  - {series: 'patroni_replica{scope="c",name="b"}', values: '1x60'}
  - {series: 'patroni_postgres_streaming{scope="c",name="b"}', values: '0x60'}
  - {series: 'patroni_xlog_location{scope="c",name="a"}', values: '1000000000x60'}
  - {series: 'patroni_xlog_replayed_location{scope="c",name="b"}', values: '463129088x60'}
  alert_rule_test:
  - eval_time: 4m
    alertname: PgquorumNoPrimary
    exp_alerts:
    - exp_labels: {scope: c, severity: critical}
      exp_annotations:
        summary: c has no primary
        description: Nothing can be written. `pgquorum explain` says why.
        runbook: docs/runbooks/no-primary.md
  - eval_time: 4m
    alertname: PgquorumNotStreaming
    exp_alerts:
    - exp_labels: {scope: c, name: b, severity: warning}
      exp_annotations:
        summary: b does not stream
        runbook: docs/runbooks/not-streaming.md
  - eval_time: 4m
    alertname: PgquorumReplicationLag
    exp_alerts:
    - exp_labels: {scope: c, name: b, severity: warning}
      exp_annotations:
        summary: b is 512MiB behind
        runbook: docs/runbooks/not-streaming.md
- name: certificates expire and reloads fail
  interval: 1m
  input_series: # in 22 days, 20 days and 2 days
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="raft.cafile"}', values: '1900800x9'}
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="raft.certfile"}', values: '1728000x9'}
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="ssl_cert_file"}', values: '172800x9'}
  # One of 45 days on the day of its renewal
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="b",setting="ssl_cert_file"}', values: '1296000x9'}
  - {series: 'pgquorum_certificate_warning_timestamp_seconds{name="b",setting="ssl_cert_file"}', values: '324000x9'}
  - {series: 'pgquorum_raft_credentials_failing{name="a"}', values: '0 1x9'}
  - {series: 'pgquorum_reload_failed{name="a"}', values: '0 1x9'}
  alert_rule_test:
  - {eval_time: 2m, alertname: PgquorumRaftCredentialsFailing}
  - {eval_time: 2m, alertname: PgquorumReloadFailed}
  - eval_time: 4m
    alertname: PgquorumCertificateExpiresSoon
    exp_alerts:
    - exp_labels: {name: a, setting: raft.certfile, severity: warning}
      exp_annotations:
        summary: The certificate in raft.certfile of a expires within 21 days
        runbook: docs/runbooks/certificates.md
  - eval_time: 4m
    alertname: PgquorumCertificateExpires
    exp_alerts:
    - exp_labels: {name: a, setting: ssl_cert_file, severity: critical}
      exp_annotations:
        summary: The certificate in ssl_cert_file of a expires within 3 days, or has expired
        runbook: docs/runbooks/certificates.md
  - eval_time: 4m
    alertname: PgquorumRaftCredentialsFailing
    exp_alerts:
    - exp_labels: {name: a, severity: critical}
      exp_annotations:
        summary: a could not reconnect to a member with its reloaded secret or certificate
        runbook: docs/runbooks/certificates.md
  - eval_time: 4m
    alertname: PgquorumReloadFailed
    exp_alerts:
    - exp_labels: {name: a, severity: warning}
      exp_annotations:
        summary: a has refused to reload its configuration file
        runbook: docs/runbooks/certificates.md
- name: the former primary a cannot archive, and b recovers quickly
  interval: 1m
  input_series:
  - {series: 'pgquorum_archive_failing{scope="c",name="a"}', values: '1x20'}
  - {series: 'pgquorum_archive_failing{scope="c",name="b"}', values: '1 1 0x18'}
  - {series: 'pgquorum_archive_kept_bytes{scope="c",name="a"}', values: '503316480x20'}
  - {series: 'pgquorum_archive_kept_bytes{scope="c",name="b"}', values: '16777216 16777216 0x18'}
  - {series: 'pgquorum_archive_age_seconds{scope="c",name="a"}', values: '0+60x20'}
  - {series: 'pgquorum_archive_age_seconds{scope="c",name="b"}', values: '0 60 0x18'}
  alert_rule_test:
  - {eval_time: 2m, alertname: PgquorumArchivingFails}
  - {eval_time: 2m, alertname: PgquorumUnarchivedWalKept}
  - {eval_time: 10m, alertname: PgquorumArchiveBehind}
  - eval_time: 4m
    alertname: PgquorumArchivingFails
    exp_alerts:
    - exp_labels: {scope: c, name: a, severity: critical}
      exp_annotations:
        summary: a of c cannot archive WAL
        description: "Point-in-time recovery falls behind and the disk fills. `pgquorum doctor` says why."
        runbook: docs/runbooks/archiving.md
  - eval_time: 6m
    alertname: PgquorumUnarchivedWalKept
    exp_alerts:
    - exp_labels: {scope: c, name: a, severity: warning}
      exp_annotations:
        summary: The former primary a keeps 480MiB of unarchived WAL
        description: The archive has a gap until these files arrive. Keep this host and its disk.
        runbook: docs/runbooks/archiving.md
  - eval_time: 16m
    alertname: PgquorumArchiveBehind
    exp_alerts:
    - exp_labels: {scope: c, name: a, severity: warning}
      exp_annotations:
        summary: a has WAL that has waited 16m 0s for the archive
        runbook: docs/runbooks/archiving.md
- name: c has a recent backup in a full repository, and d has never had any
  interval: 1m
  input_series:
  - {series: 'pgquorum_backup_last_timestamp_seconds{scope="c",name="a"}', values: '60x9'}
  - {series: 'pgquorum_backup_last_timestamp_seconds{scope="d",name="a"}', values: '0x9'}
  - {series: 'pgquorum_backup_last_proof_timestamp_seconds{scope="c",name="a"}', values: '60x9'}
  - {series: 'pgquorum_backup_repository_failing{scope="c",name="a"}', values: '1x9'}
  - {series: 'pgquorum_backup_repository_size_bytes{scope="c",name="a"}', values: '1000x9'}
  - {series: 'pgquorum_backup_repository_free_bytes{scope="c",name="a"}', values: '50x9'}
  - {series: 'pgquorum_backup_repository_size_bytes{scope="d",name="a"}', values: '0x9'}
  - {series: 'pgquorum_backup_repository_free_bytes{scope="d",name="a"}', values: '0x9'}
  alert_rule_test:
  - {eval_time: 6m, alertname: PgquorumBackupOld}
  - {eval_time: 6m, alertname: PgquorumBackupUnproven}
  - eval_time: 6m
    alertname: PgquorumRepositoryFailing
    exp_alerts:
    - exp_labels: {scope: c, name: a, severity: critical}
      exp_annotations:
        summary: a of c cannot use the backup repository
        runbook: docs/runbooks/backups.md
  - eval_time: 6m
    alertname: PgquorumRepositoryFull
    exp_alerts:
    - exp_labels: {scope: c, severity: warning}
      exp_annotations:
        summary: The backup repository of c has 5% free
        runbook: docs/runbooks/backups.md
- name: a timeline ID was skipped
  interval: 1m
  input_series:
  - {series: 'pgquorum_timelines_skipped{scope="c",name="a"}', values: '1x90 2x120'}
  - {series: 'pgquorum_history_files_unarchived{scope="c",name="a"}', values: '0x90 1x120'}
  alert_rule_test:
  - {eval_time: 80m, alertname: PgquorumTimelineSkipped}
  - {eval_time: 95m, alertname: PgquorumHistoryNotArchived}
  - eval_time: 95m
    alertname: PgquorumTimelineSkipped
    exp_alerts:
    - exp_labels: {scope: c, severity: warning}
      exp_annotations:
        summary: "c has skipped a timeline ID: take a new base backup"
        runbook: docs/runbooks/timeline-gap.md
  - {eval_time: 160m, alertname: PgquorumTimelineSkipped}
  - eval_time: 160m
    alertname: PgquorumHistoryNotArchived
    exp_alerts:
    - exp_labels: {scope: c, name: a, severity: warning}
      exp_annotations:
        summary: The WAL archive of a may lack a timeline history file
        runbook: docs/runbooks/timeline-gap.md
- name: a replication slot was recreated
  interval: 5s
  input_series:
  - {series: 'pgquorum_slot_gaps_total{scope="c",name="a",slot="cdc"}', values: '0x20 1x40'}
  - {series: 'pgquorum_slot_gaps_total{scope="c",name="a",slot="other"}', values: '3x60'}
  alert_rule_test:
  - {eval_time: 1m, alertname: PgquorumSlotGap}
  - eval_time: 4m
    alertname: PgquorumSlotGap
    exp_alerts:
    - exp_labels: {scope: c, slot: cdc, severity: critical}
      exp_annotations:
        summary: "Slot cdc of c has a new generation: its consumer must start over"
        description: "`pgquorum slots` says which. The consumer must start over with a snapshot."
        runbook: docs/runbooks/slot-gap.md
- name: a PgBouncer stays paused
  interval: 1m
  input_series:
  - {series: 'pgquorum_pgbouncer_paused{scope="c",name="a",address="p:6432"}', values: '1 0 1x5'}
  alert_rule_test:
  - {eval_time: 4m, alertname: PgquorumPgbouncerFailing}
  - eval_time: 6m
    alertname: PgquorumPgbouncerFailing
    exp_alerts:
    - exp_labels: {scope: c, name: a, address: "p:6432", severity: warning}
      exp_annotations:
        summary: PgBouncer at p:6432 is paused, or a cannot manage it
        runbook: docs/pgbouncer.md
- name: a failover at 20m fires once, although a returns and the agent of b restarts
  interval: 1m
  input_series:
  - {series: 'pgquorum_epoch{scope="c",name="a"}', values: '7x19 stale _x2 0 8x20'}
  - {series: 'pgquorum_epoch{scope="c",name="b"}', values: '7x19 8x4 stale 0 8x8 0 9x8'}
  - {series: 'pgquorum_epoch{scope="c",name="w"}', values: '7x19 8x15 9x8'}
  - {series: 'patroni_postgres_timeline{scope="c",name="a"}', values: '1x19 stale _x2 0 2x20'}
  - {series: 'patroni_postgres_timeline{scope="c",name="b"}', values: '1x19 2x4 stale 0 2x8 0 2x8'}
  - series: 'pgquorum_takeover_timestamp_seconds{scope="c",name="b",cause="lease_expired"}'
    values: '_x20 1200x4 stale 1200x19'
  alert_rule_test:
  - {eval_time: 19m, alertname: PgquorumFailover}
  - eval_time: 22m
    alertname: PgquorumFailover
    exp_alerts: &failover
    - exp_labels: {scope: c, severity: info}
      exp_annotations:
        summary: The leader of c has changed
        description: "`pgquorum history --phases` shows when and why."
        runbook: docs/runbooks/leader-changed.md
  - {eval_time: 25m30s, alertname: PgquorumFailover, exp_alerts: *failover}
  - {eval_time: 27m, alertname: PgquorumFailover, exp_alerts: *failover}
  - {eval_time: 31m, alertname: PgquorumFailover}
  - {eval_time: 40m, alertname: PgquorumFailover}
- name: a switchover at 20m, reported a scrape later, never fires; a crash soon after it does
  interval: 1m
  input_series:
  - {series: 'pgquorum_epoch{scope="c",name="b"}', values: '7x19 8x19 9x4 10x9'}
  - {series: 'patroni_postgres_timeline{scope="c",name="b"}', values: '1x19 2x19 3x4 4x9'}
  - {series: 'pgquorum_takeover_timestamp_seconds{scope="c",name="b",cause="switchover"}', values: '_x21 1201x33'}
  - {series: 'pgquorum_takeover_timestamp_seconds{scope="c",name="a",cause="switchover"}', values: '_x40 2400x14'}
  - {series: 'pgquorum_takeover_timestamp_seconds{scope="c",name="b",cause="crash"}', values: '_x45 2700x9'}
  promql_expr_test:
  - {expr: 'count_over_time(ALERTS{alertname="PgquorumFailover",alertstate="firing"}[44m])', eval_time: 44m}
  alert_rule_test:
  - {eval_time: 47m, alertname: PgquorumFailover, exp_alerts: *failover}
- name: a promotion that no node reports fires too
  interval: 1m
  input_series:
  - {series: 'patroni_postgres_timeline{scope="c",name="b"}', values: '1x9 stale _x29 0 2x20'}
  - {series: 'patroni_postgres_timeline{scope="new",name="n"}', values: '0x39 1x20'}
  alert_rule_test:
  - {eval_time: 44m, alertname: PgquorumFailover, exp_alerts: *failover}
  - {eval_time: 55m, alertname: PgquorumFailover}
- name: the hosts of c go down one by one, and later the only other cluster
  interval: 1m
  input_series:
  - {series: 'up{job="pgquorum",instance="a:1"}', values: '1x4 0x25'}
  - {series: 'up{job="pgquorum",instance="b:1"}', values: '1x9 0x20'}
  - {series: 'up{job="pgquorum",instance="x:1"}', values: '1x19 0x10'}
  - {series: 'patroni_primary{job="pgquorum",instance="a:1",scope="c",name="a"}', values: '0x4 stale'}
  - {series: 'patroni_primary{job="pgquorum",instance="b:1",scope="c",name="b"}', values: '1x9 stale'}
  - {series: 'patroni_primary{job="pgquorum",instance="x:1",scope="d",name="x"}', values: '1x19 stale'}
  - {series: 'patroni_primary{job="pgquorum",instance="y:1",scope="retired",name="y"}', values: '1x2 stale'}
  - {series: 'pgquorum_finding{scope="c",name="b",code="member_unreachable",level="wrong",member="a"}', values: '_x5 1x4'}
  alert_rule_test:
  - {eval_time: 9m, alertname: PgquorumClusterDown}
  - {eval_time: 9m, alertname: PgquorumFindingWrong}
  - eval_time: 9m
    alertname: PgquorumNodeDown
    exp_alerts:
    - exp_labels: {job: pgquorum, instance: "a:1", severity: warning}
      exp_annotations:
        summary: a:1 does not answer
        description: The agent or the host is down.
        runbook: docs/runbooks/node-down.md
  - eval_time: 11m
    alertname: PgquorumClusterDown
    exp_alerts:
    - &cluster_down
      exp_labels: {scope: c, severity: critical}
      exp_annotations:
        summary: No node of c answers
        description: &down All agents or hosts are down, or Prometheus cannot reach them.
        runbook: docs/runbooks/node-down.md
  - eval_time: 25m
    alertname: PgquorumClusterDown
    exp_alerts:
    - *cluster_down
    - exp_labels: {scope: d, severity: critical}
      exp_annotations: {summary: No node of d answers, description: *down, runbook: docs/runbooks/node-down.md}
- name: no host has ever answered
  interval: 1m
  input_series:
  - {series: 'up{job="pgquorum",instance="a:1"}', values: '0x5'}
  - {series: 'up{job="pgquorum",instance="b:1"}', values: '0x5'}
  alert_rule_test:
  - eval_time: 1m
    alertname: PgquorumClusterDown
    exp_alerts:
    - exp_labels: {job: pgquorum, severity: critical}
      exp_annotations: {summary: No node of pgquorum answers, description: *down, runbook: docs/runbooks/node-down.md}
- name: the scrapes of a switchover overlap for a minute; from 5m on there are two primaries
  interval: 1m
  input_series:
  - {series: 'patroni_primary{scope="c",name="a"}', values: '1 1 0 0 0 1x5'}
  - {series: 'patroni_primary{scope="c",name="b"}', values: '0 1x9'}
  - {series: 'patroni_primary{scope="d",name="x",instance="host:1"}', values: '1x10'}
  - {series: 'patroni_primary{scope="d",name="x",instance="vip:1"}', values: '1x10'}
  alert_rule_test:
  - {eval_time: 1m45s, alertname: PgquorumTwoPrimaries}
  - {eval_time: 4m, alertname: PgquorumTwoPrimaries}
  - eval_time: 7m
    alertname: PgquorumTwoPrimaries
    exp_alerts:
    - exp_labels: {scope: c, severity: critical}
      exp_annotations:
        summary: c has 2 primaries
        description: Their data diverges. Keep clients away from all but one.
        runbook: docs/runbooks/two-primaries.md
- name: a finding fires once, unless it has an alert of its own or is a choice
  interval: 1m
  input_series:
  - {series: 'pgquorum_finding{scope="c",name="a",code="disk_full",level="wrong",member="b"}', values: '1x15'}
  - {series: 'pgquorum_finding{scope="c",name="b",code="disk_full",level="wrong",member="b"}', values: '1x15'}
  - {series: 'pgquorum_finding{scope="c",name="a",code="config_refused",level="wrong",member="a"}', values: '1x15'}
  - {series: 'pgquorum_finding{scope="c",name="a",code="versions_differ",level="risk",member=""}', values: '1x15'}
  - {series: 'pgquorum_finding{scope="c",name="a",code="asynchronous",level="risk",member=""}', values: '1x15'}
  - {series: 'pgquorum_finding{scope="c",name="a",code="member_cloning",level="note",member="b"}', values: '1x15'}
  alert_rule_test:
  - {eval_time: 5m, alertname: PgquorumFindingRisk}
  - eval_time: 12m
    alertname: PgquorumFindingWrong
    exp_alerts:
    - exp_labels: {scope: c, code: disk_full, member: b, severity: critical}
      exp_annotations:
        summary: "c: disk_full on b"
        description: &doctor "`pgquorum doctor` says what happened and what to do."
        runbook: docs/reference/findings.md
  - eval_time: 12m
    alertname: PgquorumFindingRisk
    exp_alerts:
    - exp_labels: {scope: c, code: versions_differ, severity: warning}
      exp_annotations: {summary: "c: versions_differ", description: *doctor, runbook: docs/reference/findings.md}
