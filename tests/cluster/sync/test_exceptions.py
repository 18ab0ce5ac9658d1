"""The exceptions of docs/guarantees/safety.md that `init` can rule out, `doctor` reports, or a client can avoid."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from lab.features.canceled_commits import begin_commit
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.host import Host, init_cluster
from lab.processes import wait_for


def test_strict_mode_from_the_start(make_cluster):
    cluster = make_cluster(size=0)
    first, second = (Host(cluster, name) for name in ("n1", "n2"))
    refused = first.setup("init", "--address", "127.0.0.1", "--strict", "--adopt", first.data)
    assert refused["code"] == 2 and "--strict is for a new database" in refused["error"]
    result = first.complete("init", "--address", "127.0.0.1", "--ignore-callers", "--strict", "--database", "app")
    cluster.cli("edit-config", "--force", "-s", "hold_commit_cancel=false")
    cluster.cli("restart", first.name, "--pending", "--force")
    with ThreadPoolExecutor() as pool, closing(first.connect(dbname="app")) as session:
        try:
            # Without the commit module, the retry of a cancelled commit waits only if it writes.
            insert = "insert into t values (1) on conflict do nothing"
            cancelled = begin_commit(pool, first, session, f"create table t (n int primary key); {insert}")
            session.cancel()
            cancelled.result()
            assert "might not have been replicated" in session.notices.pop()
            session.cursor().execute(insert)
            retry = begin_commit(pool, first, session, f"{insert}; select pg_logical_emit_message(true, '', '')")
            seen_everywhere(first, "commits_wait", "wrong")

            second.join(result["token"])
            wait_for(retry.done, "the standby to confirm the commit")
            assert (retry.result(), session.notices) == (None, [])
        finally:
            session.cancel()
    gone_everywhere(first, "commits_wait")


def test_own_synchronous_standby_names(make_cluster):
    cluster = init_cluster(make_cluster)
    primary, standby = cluster.primary(), cluster.standbys()[0]
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=off", "-p", "synchronous_standby_names=ANY 1 (*)")
    wait_for(lambda: primary.value("show synchronous_standby_names") == "ANY 1 (*)", "the operator's value")
    seen_everywhere(standby, "own_synchronous_names", "risk", primary, "lacks commits")
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=quorum")
    gone_everywhere(standby, "own_synchronous_names")
