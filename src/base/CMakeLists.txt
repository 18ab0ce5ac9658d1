# core: the pure modules. cmake/pure shadows uv.h, raft.h, libpq-fe.h and llhttp.h with an #error.
add_library(core STATIC
  err.c
  buf.c
  fields.c
  json.c
  json_struct.c
  text.c
  utf8.c
  nearest.c
  timestamp.c
  tablespace_set.c
  traits.c
  vip_address.c
  config/value.c
  config/config_address.c
  config/config_keys.c
  config/dynconf.c
  config/backup_settings.c
  status.c)
target_include_directories(core BEFORE PRIVATE ${CMAKE_SOURCE_DIR}/cmake/pure)
target_link_libraries(core PUBLIC dep_jansson)

# base: what talks to the operating system.
add_library(base STATIC
  log.c
  log_file.c
  log_line.c
  config/yaml.c
  config/yaml_dump.c
  config/yaml_hint.c
  config/config.c
  config/config_check.c
  config/config_pgbouncer.c
  config/config_derive.c
  config/config_files.c
  config/config_legacy.c
  config/config_report.c
  config/config_walk.c
  config/config_changes.c
  config/config_reload.c
  config/config_source.c
  config/config_secrets.c
  config/managed.c
  config/member_login.c
  config/names.c
  config/programs.c
  config/cluster_description.c
  config/environment.c
  config/config_vip.c
  trace.c
  uv_ports.c
  address.c
  api_socket.c
  capabilities.c
  file_head.c
  hand_over.c
  secrets.c
  tls.c
  tls_file.c
  net_uv.c)
target_link_libraries(base PUBLIC core dep_uv dep_yaml dep_ssl)
