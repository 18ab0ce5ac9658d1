"""PostgreSQL's programs by major version, and the pytest plugin for `@pytest.mark.postgresql(FEATURE)`."""

import os

import pytest

from lab import plain_postgres

# The versions that have a feature. A test runs on the usual version if that is among them, and otherwise on the first.
FEATURES = {
    "archive_library": (15, 16, 17, 18, 19),
    "channel_binding": (15, 13, 14, 16, 17, 18, 19),
    "definitions_as_in_13": (15, 13, 14),  # later ones print views differently, so dumps cannot be compared
    "faked_wal_writer": (17, 16, 18, 19),  # earlier ones fork it in a signal handler, where libfaketime is off
    "exclusive_backups": (13, 12, 14),
    "failover_slots": (17, 18, 19),
    "logical_on_demand": (19,),
    "no_conflict_slot": (15, 12, 13, 14, 16, 17, 18),
    "no_failover_slots": (15, 12, 13, 14, 16),
    "oauth": (18, 19),
    "server_compression": (15, 16, 17, 18, 19),
    "sni": (19,),
    "stored_clusters": (15,),  # lab/features/stored.py
    "summarize_wal": (17, 18, 19),
    "syncfs": (15, 14, 16, 17, 18, 19),
    "upgrade_to_17": (15, 12, 13, 14, 16),
}


def programs_of(major):
    """Those in $PGQUORUM_TEST_VERSIONS/pgN/bin, or else the system's. Skips the test without them.

    Take both sides of an upgrade from here, also the usual version. scripts/runner/tools.py installs minor releases
    that pg_upgrade accepts in any pair, whereas the system's can be too new for them."""
    places = [f"{os.environ.get('PGQUORUM_TEST_VERSIONS', '/opt')}/pg{major}/bin", f"/usr/lib/postgresql/{major}/bin"]
    for place in places:
        if os.path.exists(f"{place}/postgres"):
            return place
    if major == plain_postgres.major():
        return plain_postgres.bin_dir()
    pytest.skip(f"PostgreSQL {major} is not in {' or '.join(places)}; scripts/test installs it")


@pytest.fixture(autouse=True)
def postgresql_with_the_feature(request):
    with pytest.MonkeyPatch.context() as patch:
        if marker := request.node.get_closest_marker("postgresql"):
            versions = FEATURES[marker.args[0]]
            if plain_postgres.major() not in versions:
                patch.setenv("PGQUORUM_TEST_BIN_DIR", programs_of(versions[0]))
        yield
