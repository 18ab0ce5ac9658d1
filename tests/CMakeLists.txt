if(NOT BUILD_TESTING)
  return()
endif()

# Unit tests that visit very many states. The gate runs them without sanitizers, which make them several times slower,
# and at the lowest priority, so the limit is that of scripts/test.
add_custom_target(explorations)
function(explorations)
  add_dependencies(explorations ${ARGN})
  set_tests_properties(${ARGN} PROPERTIES LABELS exploration TIMEOUT 7200)
endfunction()

add_subdirectory(cluster)
add_subdirectory(model)
find_library(cmocka_LIBRARY cmocka)
if(cmocka_LIBRARY)
  add_subdirectory(unit)
  add_subdirectory(sim)
  add_subdirectory(fuzz)
else()
  message(STATUS "libcmocka-dev is missing: neither unit tests nor the simulator are built")
endif()
