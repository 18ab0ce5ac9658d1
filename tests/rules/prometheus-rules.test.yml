# promtool test rules: the alerts of conf/prometheus-rules.yml fire when they should, and only then.
rule_files:
- ../../conf/prometheus-rules.yml
evaluation_interval: 5s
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
  - {series: 'pgquorum_epoch{scope="c",name="b"}', values: '7x30 8x30'}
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
  - eval_time: 4m
    alertname: PgquorumFailover
    exp_alerts:
    - exp_labels: {scope: c, name: b, severity: info}
      exp_annotations:
        summary: The leader of c has changed
        description: "`pgquorum history --phases` shows when and why."
        runbook: docs/runbooks/leader-changed.md
- name: certificates expire and reloads fail
  interval: 1m
  input_series: # in 22 days, 20 days and 2 days
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="raft.cafile"}', values: '1900800x9'}
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="raft.certfile"}', values: '1728000x9'}
  - {series: 'pgquorum_certificate_expiry_timestamp_seconds{name="a",setting="ssl_cert_file"}', values: '172800x9'}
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
        summary: "Slot cdc of c was recreated: its consumer has missed changes"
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
