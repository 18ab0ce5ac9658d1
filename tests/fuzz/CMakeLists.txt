# fuzz_target(<name> <library>...): fuzz_<name> over corpus/<name>. With PGQUORUM_FUZZ (clang) it is a
# libFuzzer program; in every build ctest replays the corpus.
add_custom_target(fuzz)
function(fuzz_target name)
  add_executable(fuzz_${name} fuzz_${name}.c)
  target_link_libraries(fuzz_${name} PRIVATE ${ARGN})
  target_include_directories(fuzz_${name} PRIVATE ${CMAKE_SOURCE_DIR}/tests/unit)
  if(PGQUORUM_FUZZ)
    target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
    set(replay -runs=0)
  else()
    target_sources(fuzz_${name} PRIVATE replay.c)
    set(replay)
  endif()
  add_dependencies(fuzz fuzz_${name})
  add_test(NAME fuzz_${name} COMMAND fuzz_${name} ${replay} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
  set_tests_properties(fuzz_${name} PROPERTIES TIMEOUT 120)
endfunction()

# bytes of other nodes
fuzz_target(hello raftdcs)
fuzz_target(frame raftdcs)
fuzz_target(wire raftdcs)
fuzz_target(status core)
fuzz_target(command core)
fuzz_target(state core)
fuzz_target(join joinprotocol)
fuzz_target(short_message base)
target_sources(fuzz_short_message PRIVATE ${CMAKE_SOURCE_DIR}/src/module/short_message.c)

fuzz_target(engine engine_mutants)
fuzz_target(dcs sim)

# the Raft directory
fuzz_target(storage raftdcs)
fuzz_target(disk raftdcs)
target_sources(fuzz_disk PRIVATE ${CMAKE_SOURCE_DIR}/tests/unit/fake_fs.c)

# configuration
fuzz_target(yaml base)
fuzz_target(config base)
fuzz_target(dynconf core)

# what PostgreSQL's programs print and its files hold
fuzz_target(control core)
fuzz_target(history core)
fuzz_target(server_log core)
fuzz_target(wal agent)
fuzz_target(wal_image pgdata)
fuzz_target(pgconf core)
fuzz_target(words core)

# HTTP
fuzz_target(access http_rig)
fuzz_target(http_parse http_rig)
fuzz_target(http http_rig)
fuzz_target(relay http_rig)
fuzz_target(http_client httpclient)

# people and scripts
fuzz_target(arguments cli)
target_include_directories(fuzz_arguments PRIVATE ${CMAKE_SOURCE_DIR}/src/cli)
