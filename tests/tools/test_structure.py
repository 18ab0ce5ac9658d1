"""The structure that docs/internals/architecture.md describes, by the sources and the objects in build/."""

import functools
import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LAYERS = ["base", "formats", "os", "raft", "agent", "join", "backup", "http", "cli"]  # the rest is above them all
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


def layer(source):
    folder = source.split("/")[0].replace("upgrade", "backup")  # the jobs are one layer
    return LAYERS.index(folder) if folder in LAYERS else len(LAYERS)


def test_a_cycle_is_found():
    assert largest_cycle({"a": {"b"}, "b": {"c", "d"}, "c": {"a"}, "d": {"outside"}}) == ["a", "b", "c"]


def test_the_postgres_port_has_no_large_cycle():
    graph = {source: called for source, called in calls().items() if source.startswith("agent/postgres/")}
    assert "agent/postgres/ops/dispatch.c" in graph["agent/postgres/pg.c"]
    cycle = largest_cycle(graph)
    assert len(cycle) <= LARGEST_CYCLE, f"replace a call to a higher module by an event (pg.h): {cycle}"


def test_no_layer_calls_a_higher_one():
    assert {layer(source) for source in calls()} == set(range(len(LAYERS) + 1))
    upwards = [(source, to) for source, called in calls().items() for to in called if layer(to) > layer(source)]
    assert sorted(upwards) == []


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
    struct = (ROOT / "include/pgquorum/postgres.h").read_text().split("struct pg_facts {")[1].split("\n};")[0]
    fields = re.findall(r"(\w+)(?:\[[^]]*\])?[,;]", re.sub(r"/\*.*?\*/", "", struct, flags=re.S))
    assert {name.split(".")[0] for names in owned.values() for name in names} == set(fields)
    for path in PORT.rglob("*.c"):
        source = str(path.relative_to(PORT))
        written = written_facts(re.sub(r"\bs->facts", "", path.read_text()))  # a job's own copy
        assert written <= owned.get(source, set()), source
        assert written or source not in owned, source
