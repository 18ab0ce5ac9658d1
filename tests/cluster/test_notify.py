"""`pgquorum notify` on clusters made by `init` and `join`, with receivers on loopback."""

import json
from pathlib import Path

from lab.features.certificates import Authority
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.notifications import TOKEN, MailServer, Receiver
from lab.features.procedures import restart_agent
from lab.host import Host, init_cluster, token
from lab.processes import wait_for

PASSWORD = 'pa"ss \\ w:ord'


def notify(cluster, *words, **more):
    result = cluster.cli("notify", *words, check=False, **more)
    return result.returncode, result.stdout + result.stderr


def assert_no_secret_is_shown(cluster):
    paths = "/config /state /cluster /patroni /notify /findings /metrics /activity /history /raft".split()
    texts = [str(node.rest(path)[1]) for node in cluster.nodes if node.running() for path in paths]
    texts += [node.whole_log() for node in cluster.nodes] + [notify(cluster)[1], cluster.doctor()]
    assert [text for text in texts if TOKEN in text or "w:ord" in text] == []


def test_each_channel_is_set_up_tested_and_turned_off(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,), authority = cluster.nodes, Authority(cluster, "mail")
    seen_everywhere(node, "no_notifications", "note")
    Path(node.directory, ".curlrc").write_text("request = DELETE\n")
    with Receiver() as receiver, MailServer(authority.issue("server", "127.0.0.1")) as server:
        for url in ("file:///etc/passwd", "http://", "http://a b", ""):
            assert notify(cluster, "url", input=url + "\n")[0] == 1
        for words in (["url", receiver.url], ["mail", "a@b\nBcc: c@d", "--server", server.url], ["mail", "a@b"],
                      ["command", "'"], ["off"], ["pigeon"]):
            status, text = notify(cluster, *words)
            assert status == 2 and TOKEN not in text, text
        assert notify(cluster, "test")[0] == 1
        for setting in (f"notify.url={receiver.url}", f"notify={receiver.url}"):
            assert "use `pgquorum notify`" in cluster.cli("edit-config", "--force", "-s", setting, check=False).stderr

        receiver.subscribe(cluster).subscribe(cluster, "heartbeat")
        assert receiver.messages[0]["text"] == "pgquorum main, as seen by n1:\ntest: this is a test message"
        assert receiver.heartbeats > 0
        gone_everywhere(node, "no_notifications")

        mail = ["mail", "a@example.com", "b@example.com", "--server", server.url, "--user", "dba"]
        assert "certificate is not trusted" in notify(cluster, *mail, input=PASSWORD)[1]
        mail += ["--ca-file", authority.certificate]
        tls, server.tls = server.tls, None
        assert "offers no TLS" in notify(cluster, *mail, input=PASSWORD + "\r\n")[1] and server.logins == []
        assert "FAILING on n1" in notify(cluster)[1]
        server.tls = tls
        recipients, message = wait_for(lambda: server.mails[0], "the repeated test message")
        assert (recipients, server.logins[0]) == (["a@example.com", "b@example.com"], ["dba", PASSWORD])
        assert message["Subject"] == "pgquorum main: test: this is a test message" and message["Date"]
        assert message.get_body().get_content().splitlines() == receiver.messages[0]["text"].splitlines()

        output = Path(node.directory, "told")
        assert "false ended with status 1" in notify(cluster, "command", f"false {TOKEN}")[1]
        assert notify(cluster, "command", f"""sh -c 'echo "$NOTIFY_SUBJECT" >{output}; cat >>{output}'""")[0] == 0
        subject, body = output.read_text().split("\n", 1)
        assert subject == json.loads(body)["subject"] == message["Subject"]

        receiver.code = 302
        assert "url: it is set up, but the test failed: the server answered with code 302" in notify(cluster, "test")[1]
        assert f"url        http://127.0.0.1:{receiver.server_port}/...\n" in notify(cluster)[1]
        assert_no_secret_is_shown(cluster)

    for channel in ("url", "mail", "command", "heartbeat"):
        assert notify(cluster, "off", channel)[0] == 0
    seen_everywhere(node, "no_notifications", "note")
    wait_for(lambda: node.rest("/notify")[1] == {}, "the end of the reports on the channels")


def test_a_lost_primary_and_an_outage_of_the_receiver(make_cluster):
    """The second standby and the witness join after the set-up."""
    cluster = init_cluster(make_cluster, size=2)
    with Receiver() as receiver:
        receiver.subscribe(cluster)
        witness = Host(cluster, "n3")
        witness.join(token(cluster.primary(), "create", "--witness")["token"])
        old = cluster.settle()
        assert "delivered by n3" in notify(cluster, "test", node=witness)[1]
        old.sql("create table t ()")  # a new standby that has received no WAL would wait for boot_timeout
        wait_for(lambda: cluster.node("n2").sql("select from t") == [], "the table on the standby")

        old.kill_all()
        new = cluster.wait_primary(other_than=old)
        receiver.wait("began", "member_unreachable", old.name)
        receiver.wait("began", "no_successor", None)
        told = receiver.events()
        assert told.count(("failover", "recent_failover", new.name)) == 1 and len(told) == 3, told
        assert f"finding member_unreachable on {old} began (wrong): {old} is unreachable" in new.log()

        receiver.code = 500
        old.start()
        wait_for(lambda: ("notify_failing", "wrong", None) in in_api(new), "the finding", 180)
        assert f"finding member_unreachable on {old} ended" in new.log()
        assert_no_secret_is_shown(cluster)
        receiver.code = 200
        receiver.wait("ended", "member_unreachable", old.name, limit=90)
        gone_everywhere(new, "notify_failing")


def test_planned_work_sends_nothing(cluster):
    """The stopped member is wrong for longer than the refused setting, whose alarm therefore ends the wait."""
    leader = cluster.settle()
    with Receiver() as receiver:
        receiver.subscribe(cluster)
        cluster.cli("rotate", "--now", "--force")
        cluster.cli("pause", "--wait")
        wait_for(lambda: "finding paused began (risk)" in leader.log(), "the pause in the log")
        cluster.cli("resume", "--wait")
        logs = [node.whole_log() for node in cluster.nodes]
        assert restart_agent(cluster, leader).returncode == 0
        cluster.settle()
        assert [node for node, log in zip(cluster.nodes, logs) if "(wrong)" in node.whole_log()[len(log):]] == []
        stopped = cluster.standbys()[0]
        assert stopped.stop() == 0
        seen_everywhere(leader, "member_unreachable", "wrong", stopped)
        cluster.cli("edit-config", "--force", "--no-check", "-p", "work_mem=16M", node=leader, check=False)
        receiver.wait("began", "config_refused", leader.name)
        assert {code for _, code, _ in receiver.events()} == {"config_refused"}


def test_the_last_node_tells_of_the_lost_majority(cluster):
    """Even after its own restart. The heartbeat stays silent."""
    with Receiver() as receiver:
        receiver.subscribe(cluster).subscribe(cluster, "heartbeat")
        wait_for(lambda: receiver.heartbeats > 1, "a heartbeat after the test", 120)
        assert "does not have the secret" not in notify(cluster)[1]
        last = cluster.standbys()[0]
        for node in cluster.nodes:
            node.kill_all()
        last.start()
        heartbeats = receiver.heartbeats
        receiver.wait("began", "no_majority", last.name)
        assert receiver.heartbeats == heartbeats
