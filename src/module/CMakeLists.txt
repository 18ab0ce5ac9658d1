# PostgreSQL loads this library, so it gets none of our instrumentation: sanitizers, coverage and recording all need a
# runtime that the server lacks. It is stripped, so no path gets into its bytes.
get_directory_property(warnings COMPILE_OPTIONS)
list(FILTER warnings INCLUDE REGEX "^-W")
add_library(commit_module MODULE early_login.c hold_commit.c hold_stream.c module.c server.c)
set_target_properties(commit_module PROPERTIES
  COMPILE_OPTIONS "${warnings}"
  LINK_OPTIONS "-s;-Wl,-z,relro,-z,now,--build-id=none"
  LINK_LIBRARIES "")

add_custom_command(OUTPUT commit_module_bytes.c
  COMMAND ${CMAKE_COMMAND} -D INPUT=$<TARGET_FILE:commit_module> -D OUTPUT=commit_module_bytes.c
          -D NAME=commit_module_bytes -P ${CMAKE_SOURCE_DIR}/cmake/embed.cmake
  DEPENDS commit_module ${CMAKE_SOURCE_DIR}/cmake/embed.cmake VERBATIM)
add_library(commit_module_bytes STATIC ${CMAKE_CURRENT_BINARY_DIR}/commit_module_bytes.c)
