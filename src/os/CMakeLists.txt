target_sources(core PRIVATE session.c)
add_library(os STATIC
  blocking_sql.c
  child.c
  curl_config.c
  data_sync.c
  fs.c
  group_access.c
  init.c
  job.c
  kernel.c
  libpq_environment.c
  packages.c
  procfs.c
  program.c
  sqlrun.c
  systemd.c
  tcp.c
  tcp_window.c)
target_link_libraries(os PUBLIC base dep_pq)
