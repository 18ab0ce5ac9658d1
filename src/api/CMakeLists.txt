target_sources(core PRIVATE
  cluster.c
  procedure.c
  states.c)
