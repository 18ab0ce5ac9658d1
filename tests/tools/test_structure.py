"""The structure that docs/internals/architecture.md describes, by the sources and the objects in build/."""

import functools
import json
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
ARCHITECTURE = (ROOT / "docs/internals/architecture.md").read_text()
LAYERS = re.findall(r"^\| `([a-z/]+/)` \|", ARCHITECTURE, re.M)
PORT = ROOT / "src/agent/postgres"
# Each names the functions of all subcommands, rules or kinds, and those may look into it again.
TABLES = {"cli/verbs.c", "agent/findings/judge.c", "agent/procedures/kinds.c"}
# The exceptions that remain. Remove what you have undone, and add nothing.
CIRCLES = [
    ("agent/", "callbacks forecast gather members observe publish requests procedures/runner slots/slots "
               "slots/slots_handover sync/synchronous vip/vip_agent"),
    ("agent/policy/", "own_wal race"),
    ("agent/postgres/", "archive/archive archive/history_archive conf/restore_command conf/settings status/startup"),
    ("cli/", "common client/find client/foreign client/request client/request_local config/config_owner "
             "container/hold container/variables status/health_verb"),
]
CALLED_FROM_BELOW = {
    "agent/slots/slots_plan.c": {"policy"},
    "agent/vip/vip_thread.c": {"fencing"},
    "cli/backup/backup_setup.c": {"setup"},
    "cli/client/find.c": {"terminal"},
    "cli/control/certificate_files.c": {"client", "join"},
    "cli/control/procedure_verb.c": {"backup"},
    "cli/join/token_verb.c": {"setup"},
    "cli/setup/account.c": {"client", "config"},
    "cli/setup/defaults.c": {"config"},
    "cli/status/list.c": {"client"},
}
# These compare a state or a role that is not of a declared document.
OTHER_STATES = {
    "src/agent/primary_tasks.c", "src/agent/sync/arrival.c", "src/agent/sync/synchronous.c",  # of a walsender
    "src/agent/findings/fencing.c",  # of the watchdog
    "src/agent/postgres/callbacks.c",  # a callback's argument
    "src/http/api/api_tokens.c",  # of a token
    "src/cli/client/members.c", "src/cli/status/dsn_verb.c", "src/cli/status/query_verb.c",  # the option --role
}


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


def circles(graph):
    """Each largest set of two or more files that all reach each other."""
    reached = {}
    for start in graph:
        reached[start], pending = {start}, [start]
        while pending:
            found = (graph[pending.pop()] & graph.keys()) - reached[start]
            reached[start] |= found
            pending += found
    groups = {tuple(sorted(other for other in reached[start] if start in reached[other])) for start in graph}
    return sorted(list(group) for group in groups if len(group) > 1)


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


def test_circles_are_found():
    graph = {"a": {"b"}, "b": {"c", "d"}, "c": {"a"}, "d": {"outside", "e"}, "e": {"f"}, "f": {"e"}}
    assert circles(graph) == [["a", "b", "c"], ["e", "f"]]


def test_files_do_not_call_each_other_in_a_circle():
    """Move what both need into the lower file. In agent/postgres/, replace a call upwards by an event (pg.h)."""
    graph = {source: called for source, called in calls().items()
             if source.startswith(("agent/", "cli/", "jobs/")) and source not in TABLES}
    assert "agent/postgres/ops/dispatch.c" in graph["agent/postgres/pg.c"]
    assert circles(graph) == sorted(sorted(f"{top}{name}.c" for name in names.split()) for top, names in CIRCLES)


@pytest.mark.parametrize("top", ["agent/", "cli/"])
def test_no_subfolder_calls_a_later_one(top):
    order = re.findall(r"`(\w+)`", re.search(f"- In `{top}`:([^-#]*?)\n[-\n]", ARCHITECTURE)[1])
    folder = {source: source.split("/")[1] for source in calls() if source.startswith(top) and source.count("/") > 1}
    assert sorted(order) == sorted(set(folder.values())), "architecture.md must name each subfolder"
    upwards = {}
    for source in folder:
        for to in calls()[source] & folder.keys():
            if order.index(folder[to]) > order.index(folder[source]):
                upwards.setdefault(to, set()).add(folder[source])
    assert upwards == {to: callers for to, callers in CALLED_FROM_BELOW.items() if to.startswith(top)}


def test_no_layer_uses_a_higher_one():
    assert {layer(source) for source in calls()} == set(range(len(LAYERS)))
    assert [(source, to) for source, to in uses() if layer(to) > layer(source)] == []


def test_other_processes_do_not_use_the_postgres_port():
    users = {source for source, to in uses() if to.startswith("agent/postgres/")}
    assert "node/node.c" in users
    assert [source for source in users if source.startswith(("jobs/", "cli/"))] == []


def callers(functions, top=""):
    """The files under src/TOP that call a function whose name matches."""
    call = re.compile(rf"\b(?:{functions})\(")
    return {str(path.relative_to(ROOT / "src")) for path in (ROOT / "src" / top).rglob("*.[ch]")
            if call.search(re.sub(r'"(?:\\.|[^"\\\n])*"|/\*.*?\*/', "", path.read_text(), flags=re.S))}


def test_the_cli_has_one_wait():
    assert callers(r"(?:u|nano|clock_nano|uv_)?sleep|pause|p?select|p?poll(?=\(NULL)", "cli") == {"cli/wait.c"}
    # A loop around wait_once() would have no deadline.
    assert callers("wait_once", "cli") == {
        "cli/wait.c", "cli/wait.h", "cli/container/container_verb.c", "cli/control/procedure_verb.c",
        "cli/status/activity_read.c"}


def test_one_module_makes_the_blocking_logins():
    assert callers(r"PQ(?:connectdb|setdb|ping|reset|execParams)\w*") == {"os/blocking_sql.c"}
    assert callers("PQconnectPoll") == {"os/sqlrun.c"}  # the agent's loop
    assert callers("sql_connect_unpinned") == {
        "os/blocking_sql.c", "os/blocking_sql.h",
        "cli/client/login.c",  # PgBouncer
        "cli/config/generate_running.c",  # reads the server's own settings
        "cli/control/restore_verb.c",  # has the settings that pg_dump gets
        "cli/database/source_server.c",  # may be a pooler, and is pinned afterwards
        "cli/database/stage.c",  # reads the server's own settings
        "cli/status/query_verb.c",  # the user's session
    }


def sources_with(pattern):
    """The sources and headers outside api/ that match."""
    paths = [path for top in ("src", "include") for path in (ROOT / top).rglob("*.[ch]")
             if not path.is_relative_to(ROOT / "src/api") and not path.is_relative_to(ROOT / "include/pgquorum/api")]
    return {str(path.relative_to(ROOT)) for path in paths if re.search(pattern, path.read_text())}


def test_the_cli_keeps_no_raw_cluster():
    struct = (ROOT / "src/cli/internal.h").read_text().split("struct cluster {")[1].split("};")[0]
    assert "struct api_cluster api;" in struct
    assert re.findall(r"json_t \*(\w+)", struct) == ["state"]


def test_no_function_takes_a_member_as_json():
    found = sources_with(r"[(,]\s*(?:const )?json_t \*(?:members?|leader|primary|standby|cluster)\s*[,)]")
    assert found == {"src/jobs/compare/compare.c"}  # a row of that job's input


def test_each_declared_answer_is_decoded_where_it_is_fetched():
    undecoded = r'(?:json_auto_t|json_t) \*\w+ =(?:(?!_take\()[^;])*"/(?:cluster|patroni|explain|findings|procedures)"'
    assert sources_with(undecoded) == set()


def test_no_state_or_role_is_compared_with_a_literal():
    """Use the enums of include/pgquorum/api/."""
    texts = "".join((ROOT / "src" / name).read_text() for name in ("api/states.c", "api/procedure.c", "raft/status.c"))
    words = "|".join(re.findall(r'\[(?:API|PG|ROLE)_\w+\] = \{?"([^"]+)"', texts))
    assert {"unreachable", "stopped", "primary", "parked"} <= set(words.split("|"))
    compare = r"\b(?:member_is|same_text|strcmp)\([^;\n]*"
    assert sources_with(rf'{compare}(?:state|role)(?:_text[^;,]*|"\)?), "(?:{words})"') == set()
    assert sources_with(rf'(?:same_text|strcmp)\([^;,]*(?:state|role), "(?:{words})"') == OTHER_STATES


def test_one_function_deletes_data():
    """Any other file may remove only these directories, which its own process or job has made for its working files."""
    scratch = {
        "agent/postgres/ops/own_log.c": {"copied_log"},  # the source's log, which a rejoin has copied
        "cli/database/tool.c": {"nested_path(top, depth, path)", "top"},  # an import's dump
        "cli/setup/from_backup.c": {"r->home"},
        "jobs/backup/copy.c": {"path"},  # copy_remove_scratch() itself
        "jobs/backup/copy_archive.c": {"a->scratch", 'path_join(a->scratch, c->home, "plan")'},
        "jobs/backup/fetched_wal.c": {"path"},  # copies of archived WAL
        "jobs/backup/restore_jobs.c": {"saved"},  # copies of configuration files
        "jobs/upgrade/way_back.c": {"empty"},  # for a test of the settings
        "pgdata/conf/server_program.c": {"directory"},  # likewise
        "pgdata/wal/prefetch.c": {"cache"},  # what our restore_command has prefetched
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
        "agent/postgres/ops/own_log.c", "agent/postgres/slots/slots_copy.c", "jobs/backup/copy_restore.c"}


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
