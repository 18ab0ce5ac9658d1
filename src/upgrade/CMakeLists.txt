# The jobs of a major upgrade. They belong to the library that runs all jobs.
target_sources(backup PRIVATE
  build.c
  bundle_read.c
  bundle_write.c
  channel.c
  checkpoint.c
  convert.c
  discard.c
  member.c
  pg_upgrade.c
  standin.c
  tree.c)
