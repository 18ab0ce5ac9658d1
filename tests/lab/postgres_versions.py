"""PostgreSQL's programs by major version, for tests of upgrades."""

import os

import pytest


def programs_of(major):
    """Debian's, or those in $PGQUORUM_TEST_VERSIONS/pgN/bin. Skips the test without them."""
    places = [f"/usr/lib/postgresql/{major}/bin", f"{os.environ.get('PGQUORUM_TEST_VERSIONS', '/opt')}/pg{major}/bin"]
    for place in places:
        if os.path.exists(f"{place}/postgres"):
            return place
    pytest.skip(f"PostgreSQL {major} is not in {' or '.join(places)}")
