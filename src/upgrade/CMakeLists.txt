# The jobs of a major upgrade. They belong to the library that runs all jobs.
target_sources(backup PRIVATE
  discard.c)
