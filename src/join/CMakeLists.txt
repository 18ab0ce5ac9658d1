# What the command line and the agent share, and the agent's side.
add_library(joinprotocol STATIC authority.c installed_chain.c installed_root.c token.c message.c needs.c offer.c platform.c
  validity.c)
target_link_libraries(joinprotocol PUBLIC base os)
add_library(joinserver STATIC server.c cluster_facts.c library_packages.c probe.c survey.c)
target_link_libraries(joinserver PUBLIC joinprotocol agent)
