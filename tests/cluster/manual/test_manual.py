"""The manual: its links, its generated reference, and the README's quick start."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from lab import cluster as pgquorum_cluster
from lab.features import examples

pytestmark = pytest.mark.gate
ROOT = Path(pgquorum_cluster.ROOT)
MANUAL = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
FENCED = re.compile(r"^ *```.*?^ *```", re.M | re.S)


def anchors(page):
    text = FENCED.sub("", page.read_text())
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in re.findall(r"^#+ (.*)", text, re.M)}


def links(page):
    """The file and anchor of each link into the repository."""
    for path, anchor in re.findall(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)", FENCED.sub("", page.read_text())):
        yield (page.parent / path).resolve() if path else page, anchor


def missing(targets):
    return [(to, anchor) for to, anchor in targets if not to.exists() or (anchor and anchor not in anchors(to))]


def broken_links(page):
    return missing(links(page))


def copy_project(directory):
    for top in ("docs", "scripts", "src", "include"):
        shutil.copytree(ROOT / top, directory / top)
    for name in (".python-version", "uv.lock"):
        shutil.copy(ROOT / name, directory)


def reference(root, mode):
    command = [root / "scripts/reference", mode, "--program", pgquorum_cluster.BINARY]
    result = subprocess.run(command, capture_output=True, text=True)
    return result.returncode, result.stderr


def test_links():
    others = "tests/*.md", "tests/*/*.md", "jepsen/*.md", "src/**/*.md"
    pages = [*MANUAL, *(page for pattern in others for page in ROOT.glob(pattern))]
    assert {page: broken for page in pages if (broken := broken_links(page))} == {}


def test_broken_links_are_found(tmp_path):
    page = tmp_path.resolve() / "page.md"
    page.write_text("# 1. A `title`\n[a](#1-a-title) [b](#comment) [c](gone.md)\n```sh\n# comment\n```\n")
    assert broken_links(page) == [(page, "comment"), (page.with_name("gone.md"), "")]


def test_every_page_is_listed():
    listed = {to for index in (ROOT / "README.md", *ROOT.glob("docs/**/README.md")) for to, _ in links(index)}
    assert set(ROOT.glob("docs/**/*.md")) - listed == set()


def test_examples_that_are_not_run_are_the_exception():
    found = [example for page in examples.PAGES for example in examples.examples(page)]
    assert 0 < len([example for example in found if example.not_run]) <= len(found) / 6


def test_markers_of_examples():
    text = '''```sh\na\n```\n1. x\n   <!-- run on node2 node3; given rain; prints "b" -->\n   ```console
   $ c "d\n   e"\n   output\n   ```\n'''
    found = [(each.commands, each.hosts, each.given, each.prints) for each in examples.parse(text)]
    assert found == [("a", ["node1"], None, None), ('c "d\ne"', ["node2", "node3"], "rain", "b")]
    with pytest.raises(ValueError, match="unknown marker"):
        list(examples.parse("<!-- not run -->\n```sh\na\n```\n"))


def test_shown_output_is_compared():
    (example,) = examples.parse("```sh\na\n```\n\n```output\n| node2 | 0/A0 |\n...\ntook 3.1 s\nis well\n```\n")
    assert examples.not_printed(example.shown, "| node3   | 1/5F00 |\r\ntook 12 s\r\nis ill\r\n") == ["is well"]


def test_pages_cited_by_the_sources_exist():
    files = [path for top in ("src", "include", "conf", "scripts", "packaging") for path in (ROOT / top).rglob("*")]
    text = "".join(path.read_text(errors="replace") for path in files if path.is_file())
    cited = set(re.findall(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?", text))
    assert cited and missing((ROOT / page, anchor) for page, anchor in cited) == []


def test_every_alert_has_a_runbook():
    (group,) = yaml.safe_load((ROOT / "conf/prometheus-rules.yml").read_text())["groups"]
    for rule in group["rules"]:
        for page in (rule["annotations"]["runbook"], "docs/runbooks/README.md"):
            assert f"`{rule['alert']}`" in (ROOT / page).read_text()


def test_reference_is_current():
    assert reference(ROOT, "--check") == (0, "")


def test_a_new_route_makes_the_reference_stale(tmp_path):
    copy_project(tmp_path)
    (tmp_path / "tests").mkdir()
    shutil.copy(ROOT / "tests/compatibility.md", tmp_path / "tests")
    router = tmp_path / "src/http/router.c"
    router.write_text(router.read_text().replace("routes[] = {", 'routes[] = {\n    {HTTP_METHOD_GET, "new", f},'))
    undescribed = "docs/reference/api.md: fill in the empty cells of `GET /new`\n"
    stale = "docs/reference/api.md is out of date: run scripts/reference --write\n"
    assert reference(tmp_path, "--check") == (1, stale + undescribed)
    assert reference(tmp_path, "--write") == (1, undescribed)
    assert reference(tmp_path, "--check") == (1, undescribed)


def test_a_finding_needs_its_runbook(tmp_path):
    copy_project(tmp_path)
    table = tmp_path / "include/pgquorum/agent/findings/findings.def"
    text = table.read_text()
    for runbook in ("absent.md", "virtual-ip.md#absent"):
        table.write_text(text.replace('"virtual-ip.md"', f'"{runbook}"'))
        assert reference(tmp_path, "--check") == (1, f"findings.def: the runbook docs/{runbook} does not exist\n")


def test_a_finding_needs_its_sentence(tmp_path):
    copy_project(tmp_path)
    table = tmp_path / "include/pgquorum/agent/findings/findings.def"
    table.write_text(re.sub(r"/\*.*\*/\n(?=FINDING\(paused,)", "", table.read_text()))
    assert reference(tmp_path, "--check") == (1, "findings.def: put a comment with one sentence before paused\n")


def test_reference_has_the_metrics_of_a_running_node(make_cluster):
    primary = make_cluster(size=1).start().wait_primary()
    served = re.findall(r"^# TYPE (\w+) (\w+)", primary.rest("/metrics")[1], re.M)
    listed = re.findall(r"^\| `(\w+)` \| (\w+)", (ROOT / "docs/reference/metrics.md").read_text(), re.M)
    assert served and sorted(served) == listed


def test_quick_start():
    """Runs the README's block, so it uses build/ and Debian's PostgreSQL whatever the other tests use."""
    commands = re.search(r"## Try it on one machine\n.*?```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.S)[1]
    listing = "PATRONICTL_CONFIG_FILE=/tmp/pgquorum-demo/n1/pgquorum.yml build/src/pgquorum list"
    commands = commands.replace("scripts/demo switchover", f"{listing}\nscripts/demo switchover")
    demo = Path("/tmp/pgquorum-demo")
    assert not demo.exists(), "a demo is running; end it with scripts/demo --stop"
    try:
        result = subprocess.run(["bash", "-euxc", commands], cwd=ROOT, stdin=subprocess.DEVNULL, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=900)
        assert result.returncode == 0, result.stdout
        assert not demo.exists()
    finally:
        subprocess.run([ROOT / "scripts/demo", "--stop"], check=True)
    output = {part.split()[0]: part for part in result.stdout.split("\n+ scripts/demo ")}
    assert "The cluster demo is healthy" in output["status"] and "Last backup" in output["status"]
    assert "no acknowledged write is lost" in output["explain"]
    assert "Successfully switched over" in output["switchover"]
    listed = output["explain"].split("+ build/src/pgquorum list")[1]
    assert (listed.count("| Leader "), listed.count("| streaming ")) == (1, 2)


def test_stopping_the_demo_spares_a_reused_pid(tmp_path):
    demo = tmp_path / "demo"
    (demo / "n1").mkdir(parents=True)
    (demo / ".pgquorum-demo").touch()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as unrelated:
        (demo / "n1/pid").write_text(f"{unrelated.pid}\n")
        subprocess.run([ROOT / "scripts/demo", "--stop", "--dir", demo], check=True)
    assert unrelated.returncode == 0 and not demo.exists()
