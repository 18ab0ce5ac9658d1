"""pytest puts the directory of this file on the path, so that every layer can import the lab."""

import pytest

pytest.register_assert_rewrite("lab")


@pytest.hookimpl(tryfirst=True)  # before -m selects
def pytest_collection_modifyitems(items):
    from lab import verdict  # the lab must be registered first

    marked = verdict.marked()
    for item in items:
        if marked & verdict.names_of(item.nodeid):
            item.add_marker("verdict")
