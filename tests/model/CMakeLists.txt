# Exhaustive models; tests/model/README.md says what they show. Not part of the unit tests: `ctest -L model` runs
# the short ones, `model-long` and `model-large` the others.
# main() is in the archive as well, so that a mutant is one patched file and the rest from here.
add_library(lockmodel STATIC lock_model.c lock_recovery.c state_set.c model_lock.c)
target_include_directories(lockmodel PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(lockmodel PUBLIC core)
add_executable(model_lock model_lock.c)
target_link_libraries(model_lock PRIVATE lockmodel)

function(lock_model label)
  foreach(scope ${ARGN})
    add_test(NAME model_lock_${scope} COMMAND model_lock ${scope})
    set_tests_properties(model_lock_${scope} PROPERTIES LABELS ${label} TIMEOUT 7200)
  endforeach()
endfunction()
lock_model(model pair voters outside ttl lower move lives shrink)
lock_model(model-long clocks leave join)
lock_model(model-large endless grow lower-three)

# Every rule that is dropped must be missed.
add_test(NAME model_lock_mutants
  COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/mutants --cc ${CMAKE_C_COMPILER} --source ${CMAKE_SOURCE_DIR}
          --library $<TARGET_FILE:lockmodel> --library $<TARGET_FILE:core>)
set_tests_properties(model_lock_mutants PROPERTIES LABELS model-long TIMEOUT 600)

# It includes the agent's files that fill a view, and the linker drops what it does not call of them.
add_executable(model_election model_election.c election_agent.c election_judge.c election_released.c)
target_include_directories(model_election PRIVATE ${CMAKE_SOURCE_DIR}/src ${CMAKE_SOURCE_DIR}/src/agent)
target_compile_options(model_election PRIVATE -ffunction-sections -fdata-sections)
target_link_options(model_election PRIVATE -Wl,--gc-sections)
target_link_libraries(model_election PRIVATE core)

function(election_model label)
  foreach(scope ${ARGN})
    add_test(NAME model_election_${scope} COMMAND model_election ${scope})
    set_tests_properties(model_election_${scope} PROPERTIES LABELS ${label} TIMEOUT 7200)
  endforeach()
endfunction()
election_model(model async witness refused on quorum local silent stored restored standby)
election_model(model-long async-3 witness-3 on-3 quorum-3 local-3 silent-3 stored-3 restored-3 standby-3)

# It includes the agent's files for synchronous replication in the same way.
add_executable(model_commits model_commits.c commits_agent.c)
target_include_directories(model_commits PRIVATE ${CMAKE_SOURCE_DIR}/src ${CMAKE_SOURCE_DIR}/src/agent)
target_compile_options(model_commits PRIVATE -ffunction-sections -fdata-sections)
target_link_options(model_commits PRIVATE -Wl,--gc-sections)
target_link_libraries(model_commits PRIVATE core)

function(commits_model label hosts events)
  add_test(NAME model_commits_${hosts}_${events} COMMAND model_commits ${hosts} ${events})
  set_tests_properties(model_commits_${hosts}_${events} PROPERTIES LABELS ${label} TIMEOUT 7200)
endfunction()
commits_model(model 2 2)
commits_model(model 3 2)
commits_model(model 4 2)
commits_model(model-long 2 3)
commits_model(model-long 3 3)
commits_model(model-large 4 3)
