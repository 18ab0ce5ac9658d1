# The jobs of a major upgrade. They belong to the library that runs all jobs.
target_sources(backup PRIVATE
  after.c
  build.c
  bundle_read.c
  bundle_write.c
  channel.c
  check.c
  convert.c
  member.c
  pg_upgrade.c
  rehearse.c
  report.c
  scratch.c
  settings.c
  tree.c
  way_back.c)
