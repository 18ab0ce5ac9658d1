"""What the lab spares the cluster tests, and that their clusters still behave like real ones."""

import psycopg2
import pytest

from lab import shortcuts
from lab.host import init_cluster

ITERATIONS = r"select substring(rolpassword from '\$(\d+):')::int from pg_authid where rolname = current_user"


@pytest.fixture
def with_shortcuts(request):
    if not shortcuts.wanted(request.node):
        pytest.skip("this run takes no shortcuts")


def test_a_cheap_verifier_checks_the_password(with_shortcuts, make_cluster):
    (node,) = init_cluster(make_cluster, size=1, options=["--database", "app"]).nodes
    assert node.value(ITERATIONS) == 1
    assert node.value(ITERATIONS.replace("current_user", "'app'")) == 4096
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        node.connect(password="wrong")


@pytest.mark.no_shortcuts
def test_the_real_verifier(make_cluster):
    (node,) = init_cluster(make_cluster, size=1).nodes
    assert node.value(ITERATIONS) == 4096
