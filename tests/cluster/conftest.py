def pytest_configure(config):
    config.pluginmanager.import_plugin("lab.fixtures")
