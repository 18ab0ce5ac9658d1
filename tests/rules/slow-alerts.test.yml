# The alerts that take days to fire. promtool evaluates every interval up to then, so this one is long.
rule_files:
- ../../conf/prometheus-rules.yml
evaluation_interval: 1h
tests:
- name: the last backup and the last proof grow old
  interval: 1h
  input_series:
  - {series: 'pgquorum_backup_last_timestamp_seconds{scope="c",name="a"}', values: '3600x400'}
  - {series: 'pgquorum_backup_last_proof_timestamp_seconds{scope="c",name="a"}', values: '3600x400'}
  alert_rule_test:
  - {eval_time: 48h, alertname: PgquorumBackupOld}
  - eval_time: 50h
    alertname: PgquorumBackupOld
    exp_alerts:
    - exp_labels: {scope: c, severity: critical}
      exp_annotations: {summary: The last backup of c is 2d 1h 0m 0s old, runbook: docs/runbooks/backups.md}
  - {eval_time: 14d, alertname: PgquorumBackupUnproven}
  - eval_time: 14d2h
    alertname: PgquorumBackupUnproven
    exp_alerts:
    - exp_labels: {scope: c, severity: warning}
      exp_annotations: {summary: No backup of c has passed a restore test for 14d 1h 0m 0s, runbook: docs/runbooks/backups.md}
