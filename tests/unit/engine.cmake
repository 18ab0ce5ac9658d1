# The engine's own tests compile its sources once more, with the work-arounds behind switches
# (src/raft/engine/engine_test.h), and nothing else of the folder.
set(raft_dir ${CMAKE_SOURCE_DIR}/src/raft)
add_library(engine_mutants STATIC
  fake_fs.c
  engine_rig.c
  ${raft_dir}/storage/storage.c
  ${raft_dir}/storage/storage_file.c
  ${raft_dir}/storage/storage_format.c
  ${raft_dir}/storage/storage_identity.c
  ${raft_dir}/engine/wire.c
  ${raft_dir}/engine/entry_log.c
  ${raft_dir}/engine/outbox.c
  ${raft_dir}/engine/engine.c
  ${raft_dir}/engine/engine_step.c
  ${raft_dir}/engine/engine_receive.c)
target_compile_definitions(engine_mutants PUBLIC PGQUORUM_MUTANTS)
target_include_directories(engine_mutants PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(engine_mutants PUBLIC core dep_raft ${cmocka_LIBRARY})

unit_test(test_fake_fs engine_mutants)
unit_test(test_storage engine_mutants)
unit_test(test_engine engine_mutants)
unit_test(test_engine_workarounds engine_mutants)
target_link_options(test_engine_workarounds PRIVATE -Wl,--wrap=raft_step)
unit_test(test_wire engine_mutants)

unit_test(test_recovery raftdcs)
target_sources(test_recovery PRIVATE fake_fs.c)
unit_test(test_power_cut engine_mutants)

# It reads the Raft directories that the releases have written.
unit_test(test_released_facts raftdcs)
set(stored ${CMAKE_CURRENT_BINARY_DIR}/stored)
target_compile_definitions(test_released_facts PRIVATE STORED="${stored}")
foreach(archive 03f9f78 c9458f8 3b46ea49 0c106702 4e13a12f f9aa6b70 ff35119b 0df7862d
                0c106702-incidents 4e13a12f-incidents f9aa6b70-incidents ff35119b-incidents 0df7862d-incidents)
  file(ARCHIVE_EXTRACT INPUT ${CMAKE_SOURCE_DIR}/tests/cluster/releases/stored/${archive}.tar.xz
       DESTINATION ${stored}/${archive} PATTERNS n2/raft)
endforeach()
