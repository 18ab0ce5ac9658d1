add_executable(pgquorum main.c run.c init.c kernel.c node.c certificates.c credentials.c systemd.c)
target_link_libraries(pgquorum PRIVATE http cli)
install(TARGETS pgquorum RUNTIME DESTINATION bin)

# Manual page and completion are written by the program itself, from its table of verbs.
add_custom_command(OUTPUT pgquorum.1 pgquorum.bash
  COMMAND pgquorum manual > pgquorum.1
  COMMAND pgquorum completion > pgquorum.bash
  DEPENDS pgquorum VERBATIM)
add_custom_target(manual ALL DEPENDS pgquorum.1 pgquorum.bash)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/pgquorum.1 DESTINATION share/man/man1)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/pgquorum.bash DESTINATION share/bash-completion/completions RENAME pgquorum)
# It is looked up by the name of the command, and patronictl may be a link to this one.
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/pgquorum.bash DESTINATION share/bash-completion/completions RENAME patronictl)

# The layout is the repository's, so that links between pages and the paths in messages and alerts hold.
install(DIRECTORY ../docs ../conf DESTINATION share/doc/pgquorum)
install(FILES ../README.md ../CHANGELOG.md ../CONTRIBUTING.md ../LICENSE DESTINATION share/doc/pgquorum)
