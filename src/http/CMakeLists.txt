add_library(http STATIC
  router.c
  api/api_config.c
  api/api_config_report.c
  api/api_findings.c
  api/api_clients.c
  api/api_logs.c
  api/api_member_action.c
  api/api_members.c
  api/api_needs.c
  api/api_notify.c
  api/api_read.c
  api/api_procedures.c
  api/api_one_disk.c
  api/api_replace.c
  api/api_reserve.c
  api/api_secrets.c
  api/api_takeover.c
  api/api_slots.c
  api/api_switchover.c
  api/api_tokens.c
  api/api_write.c
  api/schedule.c
  api/shell_settings.c
  dashboard/activity.c
  dashboard/events.c
  dashboard/manual.c
  explain/explain.c
  explain/sites.c
  explain/timeline_gaps.c
  relay/relay.c
  relay/relay_send.c
  relay/relay_serve.c
  samples/api_samples.c
  samples/recorder.c
  samples/sample.c
  samples/sample_file.c
  samples/summary.c
  server/access.c
  server/connection.c
  server/json.c
  server/listener.c
  server/local_listener.c
  server/op.c
  server/parse.c
  server/query.c
  server/reply.c
  server/server.c
  status/archive.c
  status/backups.c
  status/document.c
  status/health.c
  status/local_status.c
  status/may_stop.c
  status/member_facts.c
  status/metrics.c
  status/pgbouncer.c
  status/vip.c)
target_link_libraries(http PUBLIC agent joinprotocol dep_llhttp dashboard m)

# The manual, so that a runbook opens on any host and without the internet.
find_program(CMARK_GFM cmark-gfm NO_CMAKE_FIND_ROOT_PATH)
if(NOT CMARK_GFM)
  message(FATAL_ERROR "cmark-gfm is missing: run scripts/install-dependencies")
endif()
file(GLOB_RECURSE pages CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/docs/*.md ${CMAKE_SOURCE_DIR}/docs/*.svg)
file(GLOB beside CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/*.md ${CMAKE_SOURCE_DIR}/conf/* ${CMAKE_SOURCE_DIR}/cmake/render*)
add_custom_command(OUTPUT manual_files.c
  COMMAND ${CMAKE_COMMAND} -D ROOT=${CMAKE_SOURCE_DIR} -D OUTPUT=${CMAKE_CURRENT_BINARY_DIR}/manual_files.c
          -P ${CMAKE_SOURCE_DIR}/cmake/embed_pages.cmake
  DEPENDS ${pages} ${beside} ${CMAKE_SOURCE_DIR}/cmake/embed_pages.cmake VERBATIM)
add_library(dashboard STATIC dashboard/pages.c manual_files.c)
add_library(httpclient STATIC
  client.c)
target_link_libraries(httpclient PUBLIC base dep_llhttp)
