add_library(program OBJECT
  main.c
  node/node.c
  node/run.c)
target_link_libraries(program PUBLIC services cli)
add_executable(pgquorum)
target_link_libraries(pgquorum PRIVATE program)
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

# The files in conf/ name the default prefix. The actual one is known only at install time (cmake --install --prefix).
install(CODE "set(conf \"${PROJECT_SOURCE_DIR}/conf\")" CODE [[
  foreach(name pgquorum.service pgquorum-container.service pgquorum-reboot.socket pgquorum-reboot@.service)
    file(READ ${conf}/${name} unit)
    foreach(directory bin share)
      string(REPLACE /usr/local/${directory}/ ${CMAKE_INSTALL_PREFIX}/${directory}/ unit "${unit}")
    endforeach()
    set(path ${CMAKE_INSTALL_PREFIX}/lib/systemd/system/${name})
    message(STATUS "Installing: $ENV{DESTDIR}${path}")
    file(WRITE $ENV{DESTDIR}${path} "${unit}")
    file(CHMOD $ENV{DESTDIR}${path} PERMISSIONS OWNER_READ OWNER_WRITE GROUP_READ WORLD_READ)
    list(APPEND CMAKE_INSTALL_MANIFEST_FILES ${path})
  endforeach()
]])

# The layout is the repository's, so that links between pages and the paths in messages and alerts hold.
install(DIRECTORY ../docs ../conf DESTINATION share/doc/pgquorum)
install(FILES ../README.md ../CHANGELOG.md ../CONTRIBUTING.md ../SECURITY.md ../LICENSE
        DESTINATION share/doc/pgquorum)
