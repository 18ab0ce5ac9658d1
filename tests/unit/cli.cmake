unit_test(test_http_client httpclient)
unit_test(test_access_rules cli)
unit_test(test_cli cli)
unit_test(test_service_unit cli)
