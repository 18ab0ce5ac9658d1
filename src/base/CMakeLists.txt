# core: the pure modules. cmake/pure shadows uv.h, raft.h, libpq-fe.h and llhttp.h with an #error.
add_library(core STATIC
  err.c
  buf.c
  fields.c
  json.c
  json_document.c
  json_struct.c
  text.c
  text_code.c
  utf8.c
  lsn.c
  nearest.c
  release.c
  timestamp.c
  tablespace_set.c
  traits.c
  vip_address.c)
target_include_directories(core BEFORE PRIVATE ${CMAKE_SOURCE_DIR}/cmake/pure)
target_link_libraries(core PUBLIC dep_jansson)

# base: what talks to the operating system.
add_library(base STATIC
  log.c
  log_file.c
  log_line.c
  trace.c
  uv_ports.c
  acceptor.c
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
