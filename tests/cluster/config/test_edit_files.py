"""A slip in a file for `edit-config` removes no setting."""

import yaml

from lab.features.configuration import started

FILE = "postgresql:\n  parameters:\n    work_mem: 16MB\n"


def test_slips_are_refused_and_null_still_removes(make_cluster):
    cluster, node = started(make_cluster, temp_buffers="9MB")

    def give(option, text):
        done = cluster.cli("edit-config", "--force", option, "-", input=text, check=False)
        return done.returncode, done.stderr

    def stored():
        return yaml.safe_load(cluster.cli("show-config").stdout)

    assert give("--apply", "mine:\n  keep: 14d\nlisted: [a]\n")[0] == 0
    before = stored()
    for option, text, words in (
            ("--apply", FILE.replace("work", "# work"), "2:3: postgresql.parameters is left empty"),
            ("--apply", FILE.replace("    work", "  work"), "2:3: postgresql.parameters is left empty"),
            ("--apply", FILE.replace(": 16", "=16"), "2:3: postgresql.parameters is not a map"),
            ("--apply", "mine:\n  keep:30d\n", "1:1: mine is not a map"),
            ("--apply", "mine:\n- keep: 30d\n", "1:1: mine is not a map"),
            ("--apply", "listed:\n# - b\n", "1:1: listed is left empty"),
            ("--apply", "ttl: 21\npostgresql:\n", "2:1: postgresql is left empty"),
            ("--apply", "a: &empty\npostgresql: *empty\n", "postgresql is left empty"),
            ("--apply", FILE.replace("  ", "\xa0\xa0"), "2:1: this is a no-break space"),
            ("--replace", FILE.replace("  ", "\xa0\xa0"), "2:1: this is a no-break space"),
            ("--apply", FILE + "postgresql:\n  use_slots: true\n", "4:1: postgresql is given twice"),
            ("--replace", FILE + FILE, "4:1: postgresql is given twice")):
        status, said = give(option, text)
        assert status == 1 and words in said, said
    deep = cluster.cli("edit-config", "--force", "-s", "a." * 64 + "a=1", check=False)
    assert deep.returncode == 1 and "nested too deeply" in deep.stderr
    assert give("--apply", "postgresql:\n  parameters: {}\nstandby_cluster:\n")[0] == 0
    assert stored() == before

    assert give("--apply", FILE + "    temp_buffers:\n")[0] == 0
    assert (node.value("show work_mem"), node.value("show temp_buffers")) == ("16MB", "8MB")
    assert give("--apply", "postgresql:\n  parameters: null\n")[0] == 0
    assert "parameters" not in stored()["postgresql"]


def test_a_misspelled_key_of_a_slot(make_cluster):
    """One that is stored already, here from the node's file, blocks nothing."""
    cluster = make_cluster(size=1, dcs={"slots": {"old": {"type": "physical", "alarm_afer": "1h"}}}).start()
    node = cluster.settle()
    said = cluster.cli("validate-config", "--ignore-listen-port").stderr
    assert "slots.old.alarm_afer" in said and "did you mean alarm_after?" in said
    assert "slots.old.alarm_afer: ignored" in node.log()

    refused = cluster.cli("edit-config", "--force", "-s", "slots.old.keep_mx=1GB", check=False)
    assert refused.returncode == 1 and "did you mean keep_max?" in refused.stderr
    assert node.rest("/config", "PATCH", {"ignore_slots": [{"nmae": "mine"}]})[0] == 400
    assert "unknown" not in cluster.cli("edit-config", "--force", "-s", "slots.old.alarm_after=25h").stdout
    assert "slots.old.owner: ignored" in cluster.cli("edit-config", "--force", "-s", "slots.old.owner=sales").stdout


def test_a_file_without_a_mode_does_not_drop_off(make_cluster):
    cluster = make_cluster(size=1, dcs={"synchronous_mode": False}).start()
    node = cluster.settle()

    def replace(*more):
        return cluster.cli("edit-config", "--force", "--replace", "-", *more, input="ttl: 30\n", check=False)

    refused = replace()
    assert refused.returncode == 1 and "-s synchronous_mode=off" in refused.stderr
    assert node.rest("/config", "PUT", {"ttl": 30})[0] == 400 and node.rest("/config", "DELETE")[0] == 400
    assert replace("-s", "synchronous_mode=off").returncode == 0
    assert node.rest("/config")[1] == {"ttl": 30, "synchronous_mode": False}
    assert node.rest("/config", "PATCH", {"synchronous_mode": None}) == (200, {"ttl": 30})
    assert replace("-s", "synchronous_mode=quorum").returncode == 0 and replace().returncode == 0
