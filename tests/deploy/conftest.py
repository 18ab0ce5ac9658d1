"""`deb` and `image` are made from this tree."""

import os
import shutil

import pytest

from lab.backends.engine import build_image
from lab.backends.systemd import build_deb


def pytest_configure(config):
    config.addinivalue_line("markers", "needs(*programs): skipped unless these are on the PATH")


def pytest_runtest_setup(item):
    if os.geteuid() != 0:
        pytest.skip("hosts and containers in namespaces need root")
    for mark in item.iter_markers("needs"):
        if missing := [program for program in mark.args if shutil.which(program) is None]:
            pytest.skip(f"not installed: {', '.join(missing)}")


@pytest.fixture(scope="session")
def deb(tmp_path_factory):
    return build_deb(tmp_path_factory.mktemp("packages"))


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    return build_image(tmp_path_factory.mktemp("image"))
