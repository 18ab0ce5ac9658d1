"""`pgquorum notify` on clusters made by `init` and `join`, with receivers on loopback."""

import json
from pathlib import Path

from lab.features.certificates import Authority
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.notifications import TOKEN, MailServer, Receiver
from lab.features.procedures import restart_agent
from lab.host import Host, init_cluster, token
from lab.processes import run, wait_for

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
        assert notify(cluster, "off", "mail")[0] == 0
        mail += ["--ca-file", authority.certificate]
        tls, server.tls = server.tls, None
        assert "offers no TLS" in notify(cluster, *mail, input=PASSWORD + "\r\n")[1] and server.logins == []
        assert "FAILING on n1" in notify(cluster)[1]
        server.tls = tls
        _, message = wait_for(lambda: server.mails[1], "the repeated test messages")
        assert sorted(recipients for recipients, _ in server.mails) == [["a@example.com"], ["b@example.com"]]
        assert (message["To"], server.logins[0]) == ("a@example.com, b@example.com", ["dba", PASSWORD])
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


def test_a_refusal_holds_back_nothing(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    left, full, dba = (f"{name}@example.com" for name in ("left", "full", "dba"))
    with Receiver() as chat, MailServer(Authority(cluster, "mail").issue("server", "127.0.0.1")) as server:
        chat.subscribe(cluster)
        assert notify(cluster, "mail", left, full, dba, "--server", server.url)[0] == 0
        old = cluster.settle()
        chat.limit, server.codes = 130, {left: 550, full: 452}
        old.stop()
        new = cluster.wait_primary(other_than=old)
        chat.wait("failover", "recent_failover", new.name)
        assert chat.messages[-1]["text"] == chat.messages[-1]["subject"]
        wait_for(lambda: "has taken over" in server.texts(dba), "the mail to the last recipient")
        del server.codes[full]
        wait_for(lambda: "has taken over" in server.texts(full), "the mail that had to wait", 90)
        assert "a message was refused: the server answered with code 400" in notify(cluster, node=new)[1]
        wait_for(lambda: "1 of 3: the server answered with code 550" in notify(cluster, node=new)[1], "the recipient")
        assert "notify_failing" in {code for code, _, _ in in_api(new)}

        server.codes = {}
        for node in cluster.nodes:
            assert node is old or notify(cluster, "test", node=node)[0] == 0
        wait_for(lambda: "has taken over" in server.texts(left), "the mail that was set aside")
        gone_everywhere(new, "notify_failing")


def test_which_answers_are_refusals(make_cluster):
    cluster = init_cluster(make_cluster, size=1)

    def refused(channel):
        assert notify(cluster, "test")[0] == 1
        return not cluster.nodes[0].rest("/notify")[1]["n1"][channel]["failing"]

    with Receiver() as chat, MailServer(Authority(cluster, "mail").issue("server", "127.0.0.1")) as server:
        chat.subscribe(cluster)
        assert notify(cluster, "mail", "dba@example.com", "--server", server.url)[0] == 0
        server.limit = 1
        assert refused("mail")
        server.codes = {"dba@example.com": 451}
        assert not refused("mail")
        for code in (404, 408, 429, 503):
            chat.code = code
            assert refused("url") == (code == 404)
            chat.code = 200
            assert "url: the test was delivered" in notify(cluster, "test")[1]


def holders(cluster, text):
    return {node for node in cluster.nodes for file in Path(node.raft).glob("secrets/*") if text in file.read_text()}


def test_replacing_a_channel(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    leader, _, witness = cluster.nodes
    with Receiver() as old, Receiver() as new:
        old.subscribe(cluster)
        wait_for(lambda: holders(cluster, old.url) == set(cluster.nodes), "the secret on all members")
        earlier = leader.rest("/config")[1]
        new.code = 404
        status, text = notify(cluster, "url", input=new.url)
        assert status == 1 and "the former set-up stays" in text and "404" in text
        assert notify(cluster, "test")[0] == 0 and len(old.messages) == 2

        witness.stop()
        new.code = 200
        assert notify(cluster, "url", input=new.url, node=leader)[0] == 0
        wait_for(lambda: holders(cluster, old.url) == {witness}, "the running members to delete the former URL")
        witness.start()
        wait_for(lambda: holders(cluster, old.url) == set(), "the witness to delete it")
        wait_for(lambda: holders(cluster, new.url) == set(cluster.nodes), "the new secret on all members")
        present = leader.rest("/config")[1]["notify"]
        edited = json.dumps({**earlier, "maximum_lag_on_failover": 7})
        cluster.cli("edit-config", "--force", "--replace=-", input=edited)
        put = ["curl", "-fsS", "-XPUT", "--unix-socket", f"{leader.raft}/api.sock", "http://localhost/config"]
        assert json.loads(run([*put, "-d", json.dumps(earlier)]).stdout)["notify"] == present
        assert notify(cluster, "test", node=witness)[0] == 0 and len(new.messages) == 2
        cluster.cli("edit-config", "--force", "-s", "notify=null")
        wait_for(lambda: "notify" not in leader.rest("/config")[1], "the channel to be turned off")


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
        since = "".join(node.whole_log()[len(log):] for node, log in zip(cluster.nodes, logs))
        assert "(wrong)" not in since, since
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
