"""pytest puts the directory of this file on the path, so that every layer can import the lab."""

import pytest

pytest.register_assert_rewrite("lab")
