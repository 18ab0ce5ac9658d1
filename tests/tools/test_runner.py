"""scripts/test in a small project, whose layers note in `ran` that they have run."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lab.processes import wait_for

ROOT = Path(__file__).resolve().parents[2]
TABLE = """from .layer import *
def layer(name, level, needs="", lane=Lane.FRONT, repeats=False):
    text = f"echo {name} >>ran; bash tests/test_{name}.py $PYTEST_ARGS"
    return Layer(name, level, lane, needs, Command(text, Counts.JUNIT, (f"tests/test_{name}.py",)), repeats)
LAYERS = [layer("a", Level.GATE, "program"), layer("b", Level.VERDICT, "minio", Lane.BACK), layer("c", Level.SEARCH)]
"""


def junit(**outcomes):
    cases = "".join(f"<testcase name='{name}'>{outcome}</testcase>" for name, outcome in outcomes.items())
    return f'echo "<testsuite>{cases}</testsuite>" >"$JUNIT"\n'


class Project:
    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / "scripts/runner", root / "scripts/runner", ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copy(ROOT / "scripts/test", root / "scripts")
        shutil.copy(ROOT / "scripts/releases", root / "scripts")
        self.write("scripts/dev/container.sh", (ROOT / "scripts/dev/container.sh").read_text())
        self.write("scripts/runner/table.py", TABLE)
        self.write("scripts/python", f'#!/bin/sh\nexec {sys.executable} "$@"\n')
        for path in ("scripts/build", "scripts/install-dependencies"):
            self.write(path, "#!/bin/sh\n")
        self.write("bin/micromamba", '#!/bin/sh\necho micromamba >>ran; mkdir "$5"')
        for name in "abc":
            self.write(f"tests/test_{name}.py", junit(**{name: ""}))
        for name in "bash dirname mkdir nice tail timeout touch".split():
            (root / "bin" / name).symlink_to(shutil.which(name))
        self.variables = {"PATH": f"{root}/bin", "PGQUORUM_CACHE": f"{root}/build/cache"}

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)
        (self.root / path).chmod(0o755)

    def run(self, *arguments, fails=False, **variables):
        """Returns what has run."""
        self.write("ran", "")
        done = subprocess.run([self.root / "scripts/test", *arguments], env=self.variables | variables,
                              capture_output=True, text=True)
        self.output, self.total = done.stdout, done.stdout.rstrip().rpartition("\n")[2]
        assert (done.returncode, done.stderr) == (fails, ""), done.stdout
        return " ".join(sorted((self.root / "ran").read_text().split()))

    def refusal(self, *arguments, **variables):
        done = subprocess.run([self.root / "scripts/test", *arguments], env=self.variables | variables,
                              capture_output=True, text=True)
        assert (done.returncode, done.stdout) == (2, "")
        return done.stderr


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_each_kind_of_run_has_its_layers_and_runs_them_every_time(project):
    assert project.run() == project.run() == "a"
    assert project.run("--full") == "a b micromamba"
    assert project.run("--full") == "a b"
    assert project.total == "3 passed, 0 failed"  # with the build
    assert project.run("--search") == project.run("c") == "c"
    assert "takes no layer" in project.refusal("--full", "c")
    assert "not allowed with" in project.refusal("--full", "--search")


@pytest.mark.parametrize("text", [junit(a="<failure/>"), junit(a="<error/>"), junit(a="") + "exit 1", junit(), ""])
def test_failure(project, text):
    project.write("tests/test_a.py", text)
    project.run(fails=True)
    assert project.total.endswith(" 1 failed")


def test_a_failed_build_ends_the_run(project):
    project.write("scripts/build", "#!/bin/sh\necho 'error: no such type'; exit 3")
    assert project.run(fails=True) == ""
    assert "no such type" in project.output.partition("==== summary")[2]


def test_the_gate_tests_before_it_builds_for_later_layers(project):
    project.write("scripts/runner/table.py", TABLE + 'LAYERS[1:] = [layer("c", Level.GATE, "sanitize")]')
    project.write("scripts/build", "#!/bin/sh\necho $1 >>ran")
    project.run()
    assert (project.root / "ran").read_text().split() == ["program", "a", "sanitize", "c"]


def test_a_run_reports_its_progress(project):
    progress = project.root / "scripts/runner/progress.py"
    progress.write_text(progress.read_text() + "INTERVAL_SECONDS = 0.1\n")
    project.write("tests/test_a.py", junit(a="") + "echo 3 of 7; exec tail -f /dev/null")
    with subprocess.Popen([project.root / "scripts/test"], env=project.variables, stdout=subprocess.PIPE) as process:
        found = any(line.startswith(b".... ") and line.endswith(b" s: a (3 of 7)\n") for line in process.stdout)
        process.terminate()
        process.communicate()
    assert found


def test_a_tool_is_installed_again_when_its_script_or_pins_change(project):
    project.write("scripts/runner/table.py", TABLE + 'LAYERS = [layer("b", Level.VERDICT, "drivers")]')
    script, pins = '#!/bin/sh\necho installed >>ran; mkdir "$1"', "tests/lab/features/writers/requirements.txt"
    project.write("scripts/dev/drivers", script)
    project.write(pins, "asyncpg==1")
    assert project.run("--full") == "b installed"
    assert project.run("--full") == "b"
    project.write("scripts/dev/drivers", f"{script} # with one more driver")
    assert project.run("--full") == "b installed"
    project.write(pins, "asyncpg==2")
    assert project.run("--full") == "b installed"
    assert project.run("b") == "b"


def test_the_systems_postgresql_serves_only_without_micromamba(project):
    """Its minor release can be too new for an upgrade to conda-forge's."""
    system = min(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parents[1]
    project.write("scripts/runner/table.py", TABLE + f'LAYERS = [layer("a", Level.GATE, "pg{system.name}")]')
    project.write("tests/test_a.py", junit(a="") + f"echo $TOOL_PG{system.name} >>ran")
    (project.root / "bin/micromamba").rename(project.root / "micromamba")
    assert project.run() == f"{system} a" and "missing" not in project.output
    (project.root / "micromamba").rename(project.root / "bin/micromamba")
    assert project.run() == f"{project.root}/build/cache/pg{system.name} a micromamba"


def test_a_shard_may_skip_no_test_on_a_machine_that_has_everything(project):
    judges = os.geteuid() == 0 and "=bookworm" in Path("/etc/os-release").read_text()
    for name in "bc":
        project.write(f"tests/test_{name}.py", junit(usual="", rare="<skipped/>"))
    for arguments in ("c", "--search", "b"):
        project.run(arguments, fails=judges)
        assert ("it has skipped tests" in project.output) == judges and "skipped: rare" in project.output
    project.run("--full")
    assert project.total == "3 passed, 0 failed, 1 skipped"
    project.run("c", PYTEST_ARGS="-x")
    project.write("scripts/runner/table.py", TABLE + 'LAYERS = [layer("c", Level.SEARCH, repeats=True)]')
    project.run("c")


def test_a_shard_may_skip_tests_without_its_tool(project):
    project.write("tests/test_b.py", junit(b="", bucket="<skipped/>"))
    (project.root / "bin/micromamba").unlink()
    assert project.run("b") == "b"
    assert "missing: minio: it comes from conda-forge" in project.output
    assert project.total == "1 passed, 0 failed, 1 skipped"


def test_an_interrupt_ends_the_layers(project):
    stuck = "trap 'touch torn-down; exit' INT; bash -c 'touch begun; exec tail -f /dev/null'"
    project.write("tests/test_a.py", junit(a="") + stuck)
    with subprocess.Popen([project.root / "scripts/test", "a", "c"], env=project.variables) as process:
        wait_for((project.root / "begun").exists, "the layer")
        process.send_signal(signal.SIGTERM)
    assert process.returncode == 1 and (project.root / "torn-down").exists()
    assert (project.root / "ran").read_text() == "a\n"


class Clone(Project):
    """The layers of all its trees write to one `ran`."""

    def __init__(self, root):
        super().__init__(root)
        (root / "bin/git").symlink_to(shutil.which("git"))
        self.write("scripts/runner/table.py", TABLE.replace(">>ran", f">>{root}/ran").replace("minio", ""))
        self.write(".gitignore", (ROOT / ".gitignore").read_text() + "/bin/\n/ran\n")
        self.git("init")

    def git(self, *arguments):
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org", *arguments]
        return subprocess.check_output(command, cwd=self.root, env=self.variables, text=True).strip()

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--message=Change")
        return self.git("rev-parse", "--short=12", "HEAD")


@pytest.fixture
def clone(tmp_path):
    return Clone(tmp_path)


def test_the_run_of_a_commit_ignores_what_happens_in_the_clone(clone):
    clone.write("tests/test_b.py", junit(b="") + "test -z $BROKEN")
    first = clone.commit()
    clone.write("tests/test_a.py", junit(a="<failure/>"))
    assert clone.run("--full", "--commit", "HEAD", BROKEN="yes", fails=True) == "a b"
    again = ("--full", "--commit", first)
    clone.write("src/fix.c", "")
    clone.commit()
    assert clone.run(*again) == "a b"
    assert (clone.root / "build-commits" / first / "build/test-results/a.log").exists()
    assert clone.git("status", "--porcelain") == ""
    shutil.rmtree(clone.root / "build-commits")
    assert clone.run(*again) == "a b"
    assert clone.run("c", "--commit", first) == "c"
    assert clone.run("--full", "--commit", "HEAD", fails=True) == "a b"


def test_nothing_else_passes_for_a_commit(clone):
    commit = clone.commit()
    assert "knows no commit 'nothing'" in clone.refusal("--commit", "nothing")
    assert "take no --commit" in clone.refusal("--commit", commit, "--record")
    assert "unset PGQUORUM_BINARY" in clone.refusal("--commit", commit, PGQUORUM_BINARY="/bin/true")
    clone.run("--commit", commit)
    clone.write(f"build-commits/{commit}/src/fix.c", "")
    assert "differs from its commit" in clone.refusal("--commit", commit)
    assert (clone.root / "build-commits" / commit / "src/fix.c").exists()


def test_a_tree_has_one_run_at_a_time(clone):
    clone.write("tests/test_a.py", "exec tail -f /dev/null")
    clone.commit()
    with subprocess.Popen([clone.root / "scripts/test", "--commit", "HEAD"], env=clone.variables) as process:
        try:
            wait_for((clone.root / "ran").exists, "the layer")
            assert "another run is using" in clone.refusal("b", "--commit", "HEAD")
        finally:
            process.terminate()
    assert clone.run("b", "--commit", "HEAD") == "b"


def test_a_shard_draws_fresh_seeds_and_keeps_them_until_they_pass(project):
    table = (ROOT / "scripts/runner/table.py").read_text()
    project.write("scripts/runner/table.py", table + 'LAYERS = [x for x in LAYERS if x.name == "simulation-fresh"]')
    project.write("build/tests/sim/sim", '#!/bin/sh\necho $2 >>ran; echo "1 passed, 0 failed, 1 s"; test -z $BROKEN')
    (project.root / "bin/rm").symlink_to(shutil.which("rm"))
    seeds = project.run("--search", BROKEN="yes", fails=True)
    first, last = map(int, seeds.split("-"))
    assert first > 7000 and len(range(first, last + 1)) == 1000
    assert project.run("--search", SIM_FIRST_FRESH="1") == "1-1000"
    assert project.run("--search") == seeds
    assert project.run("simulation-fresh") != seeds


@pytest.fixture
def runner(monkeypatch):
    """This project's own."""
    monkeypatch.syspath_prepend(ROOT / "scripts")
    return __import__("runner.table")


def test_the_table_leaves_no_test_file_out(runner):
    assert runner.layer.UNMATCHED == []
    files = runner.layer.project_files()
    listed = {path for layer in runner.table.LAYERS for path in layer.command.tests}
    assert listed == {path for path in files if Path(path).match("test_*.py")}


def test_the_gate_knows_its_time(runner, monkeypatch, tmp_path):
    main, minutes = __import__("runner.__main__").__main__, []
    gate = [layer for layer in runner.table.LAYERS if layer.level is runner.layer.Level.GATE]
    monkeypatch.setenv("PGQUORUM_CACHE", str(tmp_path))
    for state, records in (("cold", None), ("cold", 0), ("cold", 3), ("warm", main.progress.LINTED_FILES)):
        if records is not None:
            (tmp_path / "lint").mkdir(exist_ok=True)
            for number in range(records):
                (tmp_path / "lint" / str(number)).touch()
        line = main.progress.forecast(gate, main.builds_of(gate), cores=2)
        assert f"the linter's cache is {state}" in line
        minutes.append(int(line.split()[2]))
    assert minutes[0] > minutes[-1]


def test_the_manual_names_every_layer(runner):
    text = (ROOT / "docs/internals/testing.md").read_text()
    names = [(layer.name, layer.name.partition("-")[0] + "-*") for layer in runner.table.LAYERS]
    assert [name for name, group in names if f"`{name}`" not in text and f"`{group}`" not in text] == []


def test_nothing_imports_from_a_test_file(runner):
    paths = [path for path in runner.layer.project_files() if path.startswith(("tests/", "jepsen/", "scripts/"))]
    pattern = r"^\s*(from|import) +([a-z_.]*\.)?test_|^\s*from \S+ import (.*, )?test_"
    found = subprocess.run(["grep", "-InE", pattern, *paths], cwd=ROOT, capture_output=True, text=True)
    assert (found.returncode, found.stdout) == (1, "")


def test_a_failed_test_does_not_hide_that_its_layer_was_cut_short(project):
    project.write("tests/test_a.py", junit(a="<failure/>") + "exec tail -f /dev/null\n")
    project.run(fails=True, PGQUORUM_TEST_PATIENCE="0.003")
    assert "a: it did not end within" in project.output
