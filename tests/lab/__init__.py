"""The hosts, clients and waits that all tests with real processes share. See README.md."""
