"""The structure that docs/internals/architecture.md describes, by the sources and the objects in build/."""

import functools
import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LAYERS = re.findall(r"^\| `([a-z/]+/)` \|", (ROOT / "docs/internals/architecture.md").read_text(), re.M)
LARGEST_CYCLE = 8
PORT = ROOT / "src/agent/postgres"


@functools.cache
def calls():
    """For each source file under src/, the files whose symbols it uses."""
    sources = {}
    for entry in json.loads((ROOT / "build/compile_commands.json").read_text()):
        words, source = entry["command"].split(), Path(entry["file"]).resolve()
        output = words[words.index("-o") + 1]
        if source.is_relative_to(ROOT / "src") and output.startswith("src/"):
            sources[output] = str(source.relative_to(ROOT / "src"))
    symbols = subprocess.check_output(["nm", "-AgP", *sources], cwd=ROOT / "build", text=True)
    defined, used = {}, {source: set() for source in sources.values()}
    for line in symbols.splitlines():
        output, symbol, kind = line.split()[:3]
        if kind == "U":
            used[sources[output[:-1]]].add(symbol)
        else:
            defined[symbol] = sources[output[:-1]]
    return {source: {defined[symbol] for symbol in used[source] if symbol in defined} for source in used}


def largest_cycle(graph):
    """The most files that all reach each other."""
    reached = {}
    for start in graph:
        reached[start], pending = {start}, [start]
        while pending:
            found = (graph[pending.pop()] & graph.keys()) - reached[start]
            reached[start] |= found
            pending += found
    return max((sorted(other for other in reached[start] if start in reached[other]) for start in graph), key=len)


@functools.cache
def includes():
    """For each source and header, the project's headers that it names by their folder."""
    found = {}
    for top in (ROOT / "src", ROOT / "include/pgquorum"):
        for path in top.rglob("*.[ch]"):
            names = re.findall(r'^#include "(.*?)"', path.read_text(), re.M)
            headers = found.setdefault(str(path.relative_to(top)), set())
            headers |= {name.removeprefix("pgquorum/") for name in names if not (path.parent / name).exists()}
    return found


def uses():
    return sorted((source, to) for graph in (calls(), includes()) for source in graph for to in graph[source])


def layer(source):
    if source == "main.c":
        return LAYERS.index("node/")
    folders = [folder for folder in LAYERS if source.startswith(folder)]
    assert folders, f"architecture.md has no row for the folder of {source}"
    return LAYERS.index(max(folders, key=len))


def test_a_cycle_is_found():
    assert largest_cycle({"a": {"b"}, "b": {"c", "d"}, "c": {"a"}, "d": {"outside"}}) == ["a", "b", "c"]


def test_the_postgres_port_has_no_large_cycle():
    graph = {source: called for source, called in calls().items() if source.startswith("agent/postgres/")}
    assert "agent/postgres/ops/dispatch.c" in graph["agent/postgres/pg.c"]
    cycle = largest_cycle(graph)
    assert len(cycle) <= LARGEST_CYCLE, f"replace a call to a higher module by an event (pg.h): {cycle}"


def test_no_layer_uses_a_higher_one():
    assert {layer(source) for source in calls()} == set(range(len(LAYERS)))
    assert [(source, to) for source, to in uses() if layer(to) > layer(source)] == []


def test_other_processes_do_not_use_the_postgres_port():
    users = {source for source, to in uses() if to.startswith("agent/postgres/")}
    assert "node/node.c" in users
    assert [source for source in users if source.startswith(("jobs/", "cli/"))] == []


def test_one_function_deletes_data():
    """Any other file may remove only these directories, which its own process or job has made for its working files."""
    scratch = {
        "cli/database/tool.c": {"nested_path(top, depth, path)", "top"},  # an import's dump
        "cli/setup/from_backup.c": {"r->home"},
        "jobs/backup/copy.c": {"path"},  # copy_remove_scratch() itself
        "jobs/backup/copy_archive.c": {"a->scratch", 'path_join(a->scratch, c->home, "plan")'},
        "jobs/backup/restore_jobs.c": {"saved"},  # copies of configuration files
        "jobs/upgrade/way_back.c": {"empty"},  # for a test of the settings
        "pgdata/conf/server_program.c": {"directory"},  # likewise
    }
    call = r"(?:directory_clear|directory_unlink|copy_remove_scratch)\((?!struct)[^,]+, ((?:[^(),]|\([^()]*\))+)"
    texts = {str(path.relative_to(ROOT / "src")): path.read_text() for path in (ROOT / "src").rglob("*.[ch]")}
    removed = {source: re.findall(call, text) for source, text in texts.items()}
    assert removed.pop("os/fs.c") == removed.pop("pgdata/files/neighbours.c") == ["path"]
    assert {source: set(paths) for source, paths in removed.items() if paths} == scratch
    # Nor has any file a way of its own. Of those that both list and remove directories, none descends.
    assert [source for source, text in texts.items() if re.search(r'\bnftw\(|"(/bin/)?rm[" ]|AT_REMOVEDIR', text)] == []
    assert {source for source, text in texts.items() if "rmdir(" in text and re.search("opendir|fts_open", text)} == {
        "os/fs.c", "pgdata/files/neighbours.c", "pgdata/files/salvage_files.c", "pgdata/wal/backlog_files.c",
        "agent/postgres/slots/slots_copy.c", "jobs/backup/copy_restore.c"}


def test_one_table_names_the_neighbours():
    table = ROOT / "src/pgdata/files/neighbours.c"
    suffixes = re.findall(r'\] = \{"(\.[a-z-]+)"', table.read_text())
    assert ".pgquorum-kept" in suffixes
    named = re.compile(r'(?:"|%[.*0-9]*s)(?:' + "|".join(map(re.escape, suffixes)) + ')["%]')
    sources = [path for top in ("src", "include") for path in (ROOT / top).rglob("*.[ch]")]
    assert [path for path in sources if named.search(path.read_text())] == [table]


def written_facts(text):
    """Fields of pg_facts that are assigned, filled by a function of libc, or given to a pointer that is not const."""
    text = re.sub(r"const struct \w+ \*\w+ = &", "", text)
    fact = r"facts(?:\.|->)((?:timelines\.)?\w+)"
    if "struct timeline_facts *facts" in text:
        text = re.sub(r"\bfacts->", "facts.timelines.", text)
    patterns = [
        fact + r"(?:\.\w+|\[[^]]*\])*(?: [-+|&]?= |\+\+|--)",
        r"(?:snprintf|mem\w+)\((?:pg->)?" + fact,
        r"\*\w+ = &[^;,=]*" + fact,
    ]
    return {name for pattern in patterns for name in re.findall(pattern, text)} - {"timelines"}


def test_each_fact_has_the_one_writer_that_pg_h_names():
    table = (PORT / "pg.h").read_text().split("Any file reads any of the facts")[1].split("*/")[0]
    owned = {}
    for word in table.split("\n", 1)[1].replace("*", "").split():
        if word.endswith(".c"):
            names = owned[word] = set()
        else:
            assert all(word not in others for others in owned.values()), word
            names.add(word)
    struct = (ROOT / "include/pgquorum/agent/postgres.h").read_text().split("struct pg_facts {")[1].split("\n};")[0]
    fields = re.findall(r"(\w+)(?:\[[^]]*\])?[,;]", re.sub(r"/\*.*?\*/", "", struct, flags=re.S))
    assert {name.split(".")[0] for names in owned.values() for name in names} == set(fields)
    for path in PORT.rglob("*.c"):
        source = str(path.relative_to(PORT))
        written = written_facts(re.sub(r"\bs->facts", "", path.read_text()))  # a job's own copy
        assert written <= owned.get(source, set()), source
        assert written or source not in owned, source
