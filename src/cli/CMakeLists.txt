add_custom_command(OUTPUT pgbouncer_ini.c
  COMMAND ${CMAKE_COMMAND} -D INPUT=${CMAKE_SOURCE_DIR}/conf/pgbouncer-managed.ini -D OUTPUT=pgbouncer_ini.c
          -D NAME=pgbouncer_ini -P ${CMAKE_SOURCE_DIR}/cmake/embed.cmake
  DEPENDS ${CMAKE_SOURCE_DIR}/conf/pgbouncer-managed.ini ${CMAKE_SOURCE_DIR}/cmake/embed.cmake VERBATIM)
add_custom_command(OUTPUT first_start.c
  COMMAND ${CMAKE_COMMAND} -D INPUT=${CMAKE_SOURCE_DIR}/conf/first-start.sh -D OUTPUT=first_start.c
          -D NAME=first_start -P ${CMAKE_SOURCE_DIR}/cmake/embed.cmake
  DEPENDS ${CMAKE_SOURCE_DIR}/conf/first-start.sh ${CMAKE_SOURCE_DIR}/cmake/embed.cmake VERBATIM)
add_library(cli STATIC
  ${CMAKE_CURRENT_BINARY_DIR}/first_start.c
  ${CMAKE_CURRENT_BINARY_DIR}/pgbouncer_ini.c
  cli.c
  backup/backup_setup.c
  backup/backup_verb.c
  common.c
  manual.c
  options.c
  verbs.c
  client/cluster_ids.c
  client/connection.c
  client/find.c
  client/foreign.c
  client/member_args.c
  client/members.c
  client/request.c
  client/request_local.c
  config/config_outcome.c
  config/config_owner.c
  config/config_verbs.c
  config/findings.c
  config/generate.c
  config/generate_running.c
  config/validate.c
  config/validate_host.c
  config/weak_secrets.c
  container/configure.c
  container/container_verb.c
  container/hold.c
  container/scale.c
  container/variables.c
  control/members_verbs.c
  control/notify_verb.c
  control/pause_verb.c
  control/procedure_verb.c
  control/restart_sequence.c
  control/restore_verb.c
  control/upgrade_verb.c
  control/restart_verb.c
  control/rotate_verb.c
  control/scrub_verb.c
  control/standby_verbs.c
  control/switchover.c
  join/checks.c
  join/exchange.c
  join/follow.c
  join/join_token_verb.c
  join/token_verb.c
  membership/join_verbs.c
  membership/local.c
  membership/raft_inspect.c
  membership/raft_verb.c
  membership/readdress_verb.c
  membership/recover_others.c
  membership/recover_verb.c
  membership/remove_verb.c
  migrate/migrate_file.c
  migrate/migrate_patroni.c
  migrate/migrate_postgres.c
  migrate/migrate_verb.c
  reset/execute.c
  reset/plan.c
  reset/reset_verb.c
  reset/standing.c
  setup/account.c
  setup/address.c
  setup/adopt.c
  setup/application.c
  setup/callers.c
  setup/debian.c
  setup/defaults.c
  setup/existing.c
  setup/files.c
  setup/from_backup.c
  setup/host.c
  setup/init.c
  setup/memory.c
  setup/output.c
  setup/pgbouncer.c
  setup/pgbouncer_verb.c
  setup/postgres.c
  setup/program.c
  setup/rules.c
  setup/service.c
  setup/setup.c
  setup/write.c
  status/doctor_bundle.c
  status/doctor_essentials.c
  status/doctor_verb.c
  status/dsn_verb.c
  status/explain_verb.c
  status/health_verb.c
  status/history_phases.c
  status/history_verb.c
  status/list.c
  status/query_verb.c
  status/slots_verb.c
  status/state_verb.c
  terminal/diff.c
  terminal/prompt.c
  terminal/table.c
  terminal/when.c
  restart_agent/agent_process.c
  restart_agent/restart_agent_verb.c
  restart_agent/service_unit.c)
# Most verbs are clients of the REST API; those for a broken cluster work on the Raft directory itself.
target_link_libraries(cli PUBLIC httpclient backup joinprotocol raftdcs adopted support guard os)
