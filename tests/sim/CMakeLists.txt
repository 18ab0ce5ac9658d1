add_library(sim STATIC
  sim_advice.c
  sim_archive.c
  sim_check.c
  sim_client.c
  sim_command.c
  sim_defaults.c
  sim_drain.c
  sim_fault.c
  sim_forecast.c
  sim_lag.c
  sim_lost_host.c
  sim_members.c
  sim_node.c
  sim_one_disk.c
  sim_second_copy.c
  sim_orders.c
  sim_pace.c
  sim_pg.c
  sim_pg_port.c
  sim_pg_sync.c
  sim_pg_wal.c
  sim_plan.c
  sim_procedure.c
  sim_reboot.c
  sim_restore.c
  sim_resume.c
  sim_revert.c
  sim_records.c
  sim_upgrade.c
  sim_run.c
  sim_scenario.c
  sim_scrub.c
  sim_files.c
  sim_setup.c
  sim_shrink.c
  sim_sites.c
  sim_slots.c
  sim_stats.c
  sim_stop.c
  sim_stuck.c
  sim_world.c
  ${CMAKE_SOURCE_DIR}/tests/unit/fake_fs.c
  ${CMAKE_SOURCE_DIR}/tests/unit/fake_net.c)
target_include_directories(sim PUBLIC ${CMAKE_CURRENT_SOURCE_DIR} ${CMAKE_SOURCE_DIR}/tests/unit)
target_link_libraries(sim PUBLIC sequencing)
target_link_options(sim PUBLIC -Wl,--wrap=procedure_next
  -Wl,--wrap=agent_awaits_safe_defaults,--wrap=agent_run_safe_defaults)

add_executable(sim_driver sim_main.c sim_snprintf.c)
set_target_properties(sim_driver PROPERTIES OUTPUT_NAME sim)
target_link_options(sim_driver PRIVATE -Wl,--wrap=snprintf,--wrap=vsnprintf)
target_link_libraries(sim_driver PRIVATE sim)

# What was found once, replayed for ever; and the same seed in two processes whose memory differs.
file(GLOB scenarios CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/regress/*.scenario)
foreach(scenario ${scenarios})
  get_filename_component(name ${scenario} NAME_WE)
  add_test(NAME sim_regress_${name} COMMAND sim_driver --scenario ${scenario})
  set_tests_properties(sim_regress_${name} PROPERTIES TIMEOUT 300)
endforeach()
add_test(NAME sim_deterministic COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/deterministic $<TARGET_FILE:sim_driver>)
# ASan's allocator ignores MALLOC_PERTURB_, so the gate compares the digests without sanitizers. They get each seed once.
set_tests_properties(sim_deterministic PROPERTIES LABELS exploration TIMEOUT 7200)
foreach(seed 1 2 5)
  add_test(NAME sim_seed_${seed} COMMAND sim_driver --seed ${seed} --digest)
  set_tests_properties(sim_seed_${seed} PROPERTIES TIMEOUT 300)
endforeach()

function(sim_test name source)
  add_executable(${name} ${source})
  target_link_libraries(${name} PRIVATE sim ${cmocka_LIBRARY})
  add_test(NAME ${name} COMMAND ${name})
  set_tests_properties(${name} PROPERTIES TIMEOUT 600)
endfunction()
sim_test(test_sim test_sim.c)
sim_test(test_sim_pg test_sim_pg.c)
foreach(topic advice arrival fork membership failsafe ttl histories formats format_switch procedure reinit scrub restore upgrade stop hang sessions yield damage serving takeover)
  sim_test(test_sim_${topic} test_${topic}.c)
endforeach()
sim_test(test_sim_drain test_drain.c)
sim_test(test_sim_provenance test_provenance.c)
sim_test(test_sim_reboot test_reboot.c)
sim_test(test_sim_window test_window.c)
sim_test(test_sim_revert test_revert.c)
sim_test(test_sim_safe_defaults test_safe_defaults.c)
sim_test(test_sim_second_copy test_second_copy.c)
sim_test(test_sim_single_faults test_single_faults.c)
sim_test(test_sim_sites test_sites.c)
sim_test(test_sim_votes test_votes.c)
sim_test(test_sim_many_members test_many_members.c)
target_link_options(test_sim_many_members PRIVATE -Wl,--wrap=agent_run,--wrap=peers_send)
target_link_options(test_sim_formats PRIVATE -Wl,--wrap=state_apply)
explorations(test_sim test_sim_votes test_sim_procedure test_sim_restore test_sim_upgrade test_sim_membership test_sim_failsafe
  test_sim_histories test_sim_formats test_sim_damage test_sim_ttl test_sim_sessions test_sim_sites test_sim_scrub
  test_sim_revert)
set_tests_properties(test_sim_many_members PROPERTIES LABELS exploration-long) # it compares averages of many runs
