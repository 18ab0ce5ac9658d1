# The real server over a fake agent (fake_agent.c), on loopback sockets. The sources are compiled here
# once more so that the tests do not depend on the agent and the DCS.
get_target_property(http_sources http SOURCES)
list(TRANSFORM http_sources PREPEND ${CMAKE_SOURCE_DIR}/src/http/)
add_library(http_rig STATIC ${http_sources} fake_agent.c http_rig.c
  ${CMAKE_SOURCE_DIR}/src/agent/forecast.c ${CMAKE_SOURCE_DIR}/src/agent/may_stop.c
  ${CMAKE_SOURCE_DIR}/src/agent/postgres/configured.c)
target_link_libraries(http_rig PUBLIC joinprotocol pgdata support dep_llhttp dashboard m)

unit_test(test_http_server http_rig fail_calloc)
unit_test(test_http_access http_rig)
unit_test(test_http_relay http_rig)
unit_test(test_http_tls http_rig test_certs)
unit_test(test_health http_rig)
unit_test(test_api http_rig)
unit_test(test_explain http_rig)
unit_test(test_activity http_rig)
unit_test(test_samples http_rig)
unit_test(test_outage http_rig)
unit_test(test_conceal http_rig)
unit_test(test_secret_settings http_rig)
unit_test(test_installed_steps services http_rig)
unit_test(test_redact support)
unit_test(test_metrics http_rig)
