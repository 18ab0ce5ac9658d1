"""The layers of scripts/test. Within a lane they run in this order. docs/internals/testing.md describes them."""

from .layer import RELEASES, ROOT, Command, Counts, Lane, Layer, Level, pytest_files

GATE, FULL, RELEASE = Level.GATE, Level.FULL, Level.RELEASE
FRONT, BACK, ALONE = Lane.FRONT, Lane.BACK, Lane.ALONE


def ctest(directory: str, selection: str, variables: str = "") -> Command:
    options = '-j $CORES --output-on-failure --test-output-size-passed 1000000 --output-junit "$JUNIT"'
    return Command(f"{variables} ctest --test-dir {directory} {options} {selection}", Counts.JUNIT)


def pytest(tests: tuple[str, ...], options: str = "", variables: str = "") -> Command:
    text = f'{variables} /usr/bin/python3 -m pytest -q --junitxml="$JUNIT" {options} {" ".join(tests)} $PYTEST_ARGS'
    return Command(text if tests else "false", Counts.JUNIT, tests)


def counted(text: str) -> Command:
    return Command(text, Counts.LAST_LINE)


def each(*lines: str) -> Command:
    return Command("\n".join(lines), Counts.STATUS)


def benchmarks(*lines: str) -> Command:
    return each(*(f"tests/bench/{line}" for line in lines))


# Inputs
PROGRAM = "CMakeLists.txt cmake/ conf/ include/ src/ scripts/build scripts/releases"
C_TESTS = f"{PROGRAM} tests/CMakeLists.txt tests/unit/ tests/sim/ tests/fuzz/ tests/model/"
UNIT = f"{C_TESTS} scripts/compatibility tests/compatibility.md"
LAB = f"{PROGRAM} pytest.ini tests/conftest.py tests/lab/"
SCENARIOS = f"{LAB} tests/scenarios/ docs/reference/methods.md"
CLUSTER = (f"{LAB} tests/cluster/ tests/rules/ docs/reference/methods.md docs/migration.md docs/clients.md "
           "docs/reference/drivers.md docs/reference/certificates.md")
JEPSEN = f"{LAB} jepsen/ tests/check/ tests/mutants/run tests/mutants/list docs/reference/methods.md"
PACKAGES = f"{LAB} packaging/ scripts/package scripts/install-dependencies scripts/dev/ tests/packages/"
DEPLOY = f"{PACKAGES} deploy/ docs/deploy.md tests/deploy/"
BENCH = f"{DEPLOY} tests/bench/"
MANUAL = "docs/ *.md"

# Needs
VERSIONS = "pg12 pg13 pg14 pg15 pg16 pg17 pg18 pg19"
UPGRADE = "pg15 pg17 pg18"  # the scenario goes to 18 from the version of Debian 12 or 13
NODES = (f"models {RELEASES} minio node-postgres drivers haproxy13 "
         f"pgbackrest13 pgbouncer13 --browser --drivers --extensions --wal-e wal-e schemas {VERSIONS}")
HOSTS = "program --hosts minio"

# Each folder of tests/cluster is a layer of --full, except that the tests of endurance/ wait for a release.
# That of debezium/ has other needs.
FEATURES = sorted({path.split("/")[2] for path in pytest_files("cluster/*")} - {"endurance", "debezium"})
LONG = pytest_files("cluster/endurance", "endurance large_data")
OVERLOAD = pytest_files("cluster/endurance", "overload")
CHURN = pytest_files("cluster/scrub", "no_false_difference")

STANDALONE = tuple(path for path in pytest_files("cluster/*") if "pytest.mark.gate" in (ROOT / path).read_text())
HARNESS = pytest_files("check") + pytest_files("tools")
CORE = pytest_files("cluster/*", "bootstrap failover interfaces refusals storage switchover")
ON_EVERY_VERSION = pytest_files("scenarios", "crashes lost_hosts replication")
BY_VERSION = pytest_files("cluster/slots", "slot_copies slot_positions")  # with branches for PostgreSQL 17 and newer
HISTORY = pytest_files("cluster/archive", "history_files")
BLOCKS = pytest_files("cluster/backup", "backup_blocks")
MAJOR_UPGRADE = pytest_files("scenarios", "upgrade_major")
PACKAGE_FILES = pytest_files("packages", "files host quick_start")
PACKAGE_DATA = pytest_files("packages", "backups major_upgrade")
PACKAGE_RELEASE = pytest_files("packages", "release")
EXAMPLES = pytest_files("packages", "examples everyday")
ARM64 = pytest_files("packages", "arm64")
TEN_YEARS = pytest_files("packages", "ten_years")
PACKAGE_APART = PACKAGE_FILES + PACKAGE_DATA + PACKAGE_RELEASE + EXAMPLES + ARM64 + TEN_YEARS

WORKERS = "-n $((CORES + 2))"  # they wait for much of their time
SHORT = "PGQUORUM_TEST_SHORT=1"
ON = {major: f"PGQUORUM_TEST_BIN_DIR=$TOOL_PG{major}/bin" for major in range(12, 20)}
ON[19] += " PGQUORUM_TEST_PATH=$TOOL_PG19/pgbackrest"
WITH_BLOCKS = "PGQUORUM_TEST_PATH=$(dirname $PGQUORUM_TEST_PGBACKREST13)"  # new repositories are then block-level
LIVES = [("one", "directory", "backups", "plain"), ("two", "s3", "hosts", "production"),
         ("two-and-witness", "member", "disks", "plain"), ("three", "directory", "upgrade", "plain"),
         ("five", "s3", "restores", "production"), ("two-sites", "s3", "hosts", "production")]
# The seeds stay until they pass. Otherwise a continued run would draw others, and forget the failure.
FRESH_SEEDS = """drawn=build/test-results/first-fresh-seed
    [[ -s $drawn ]] || echo $((100000 + SRANDOM % 1000000000)) >$drawn
    first=${SIM_FIRST_FRESH:-$(<$drawn)}
    echo SIM_FIRST_FRESH=$first
    build/tests/sim/sim --seeds $first-$((first + 999)) || exit
    [[ $first != $(<$drawn) ]] || rm $drawn"""
FUZZ_COUNTS = """awk '$2 { print "FAILED: build-fuzz/" $1 ".log"; f++ }
    END { print NR - f " passed, " f + 0 " failed, " }'"""

LAYERS = [
    Layer("standalone", GATE, FRONT, "models", "*", pytest(STANDALONE, "-n $CORES -m gate")),
    Layer("harness", GATE, FRONT, "models", "*", pytest(HARNESS, "-n $CORES")),
    Layer("unit", GATE, FRONT, "sanitize", f"{UNIT} tests/*/test_*.py",  # compatibility.md names those
          ctest("build-sanitize", "-LE '^(model|exploration)'", SHORT)),
    Layer("scenarios", GATE, FRONT, f"models released {UPGRADE}", SCENARIOS,
          pytest(pytest_files("scenarios"), WORKERS)),
    Layer("jepsen", GATE, FRONT, "root models", JEPSEN, counted("jepsen/suite smoke")),
    Layer("lint", GATE, BACK, "models", "*", counted("LINT_DEPTH=shallow scripts/lint")),
    Layer("explorations", GATE, BACK, "models", C_TESTS, ctest("build", "-L '^(exploration|model)$'", SHORT)),
    Layer("simulation", GATE, BACK, "models", C_TESTS, counted("build/tests/sim/sim --seeds 1-100")),

    *(Layer(f"cluster-{feature}", FULL, FRONT, NODES, CLUSTER,
            pytest(pytest_files(f"cluster/{feature}"), f"{WORKERS} -m 'not gate'", "PGQUORUM_HEALTHY_SECONDS=60"))
      for feature in FEATURES),
    Layer("cluster-debezium", FULL, FRONT, f"root models debezium wal2json --drivers {UPGRADE}",
          f"{CLUSTER} docs/tasks/debezium.md", pytest(pytest_files("cluster/debezium"), "-n $CORES")),
    Layer("postgresql-12", FULL, FRONT, "models pg12", SCENARIOS, pytest(ON_EVERY_VERSION, WORKERS, ON[12])),
    Layer("postgresql-18", FULL, FRONT, "models pg18 pg19 pgbackrest13", f"{SCENARIOS} {CLUSTER}",
          pytest(ON_EVERY_VERSION + BY_VERSION + MAJOR_UPGRADE + BLOCKS, WORKERS, ON[18])),
    Layer("postgresql-19", FULL, FRONT, "models released pg19", f"{SCENARIOS} {CLUSTER}",
          pytest(pytest_files("scenarios", without=MAJOR_UPGRADE) + BY_VERSION + HISTORY, WORKERS, ON[19])),
    Layer("acceptance", FULL, FRONT, "models", f"{LAB} tests/acceptance/",
          pytest(pytest_files("acceptance"), "-n $CORES --dist loadfile")),
    Layer("acceptance-18", FULL, FRONT, "models pg18", f"{LAB} tests/acceptance/",
          pytest(pytest_files("acceptance", "05_*"), "", ON[18])),
    Layer("jepsen-life", FULL, FRONT, "root models pg13 minio", JEPSEN,
          counted("jepsen/run --profile life --seed 1 --time 180 --ttl 5 --shape plain")),
    Layer("jepsen-life-shape", FULL, FRONT, "root models pg13 minio pgbackrest13", JEPSEN,
          counted(f"{WITH_BLOCKS} jepsen/run --profile life --seed 1 --time 180 --ttl 5 --shape production "
                  "--topology three --step 'lost primary'")),
    Layer("unit-long", FULL, FRONT, "gcc", UNIT, ctest("build", "-LE '^model(-large)?$'")),
    Layer("mutants-postgresql", FULL, FRONT, f"root models minio pgbackrest13 {UPGRADE}",
          f"{CLUSTER} tests/cluster/* tests/mutants/",
          counted("tests/mutants/run --build build --with-postgresql")),
    Layer("mutants", FULL, BACK, "models", f"{C_TESTS} tests/mutants/",
          counted("tests/mutants/run --build build --without-postgresql")),
    Layer("clang", FULL, BACK, "", C_TESTS + " tests/cluster/*.c", each("scripts/build clang")),
    Layer("lint-deep", FULL, BACK, "models", "*.c *.h *.def .clang-tidy .lint-exempt scripts/lint",
          counted("LINT_DEPTH=medium scripts/lint")),
    Layer("simulation-more", FULL, BACK, "models", C_TESTS, counted("build/tests/sim/sim --seeds 101-1000")),
    Layer("simulation-fresh", FULL, BACK, "models", C_TESTS, counted(FRESH_SEEDS)),
    Layer("ten-years-short", FULL, ALONE, "root program --hosts", f"{PACKAGES} docs/appliance.md",
          pytest(TEN_YEARS)),
    Layer("fuzz", FULL, ALONE, "fuzz", C_TESTS, counted(f"tests/fuzz/run 10 2 | {FUZZ_COUNTS}")),

    *(Layer(f"postgresql-{major}", RELEASE, FRONT, f"models pg{major}", SCENARIOS,  # the gate has 15 and 17
            pytest(ON_EVERY_VERSION, WORKERS, ON[major])) for major in (13, 14, 16)),
    Layer("jepsen-long", RELEASE, FRONT, "root models", JEPSEN, counted("jepsen/suite ci")),
    *(Layer(f"jepsen-{mode}", RELEASE, FRONT, "root models", JEPSEN, counted(f"jepsen/suite sites-{mode}"))
      for mode in ("standby", "synchronous")),
    *(Layer(f"jepsen-life-{topology}", RELEASE, FRONT, "root models pg13 minio", JEPSEN,
            counted(f"jepsen/run --profile life --seed 2 --time 300 --ttl 5 --topology {topology} "
                    f"--repository {repository} --theme {theme} --shape {shape}"))
      for topology, repository, theme, shape in LIVES),
    Layer("jepsen-life-blocks", RELEASE, FRONT, "root models pg13 minio pgbackrest13", JEPSEN,
          counted(f"{WITH_BLOCKS} jepsen/run --profile life --seed 3 --time 300 --ttl 5 --topology three "
                  "--repository directory --theme restores --shape plain")),
    Layer("sanitize", RELEASE, FRONT, "models sanitize", CLUSTER,
          pytest(CORE, "-n $((CORES + 1))", "PGQUORUM_BINARY=$PWD/build-sanitize/src/pgquorum "
                 "PGQUORUM_TEST_PATIENCE=${PGQUORUM_TEST_PATIENCE:-4}")),
    Layer("endurance", RELEASE, FRONT, "models", CLUSTER, pytest(LONG, "-n $CORES")),
    *(Layer(f"churn-{major}", RELEASE, FRONT, f"models pg{major}", CLUSTER,
            pytest(CHURN, "-k 'not proof'", f"{ON[major]} PGQUORUM_CHURN_SECONDS=${{PGQUORUM_CHURN_SECONDS:-600}}"))
      for major in (13, 15, 18)),
    Layer("mutants-procedures", RELEASE, FRONT, f"models {UPGRADE}", f"{SCENARIOS} tests/scenarios/* tests/mutants/",
          counted("tests/mutants/run --build build --list tests/mutants/procedures")),
    Layer("mutants-changed", RELEASE, FRONT, "", "HEAD", each("tests/mutants/changed")),
    Layer("healthy", RELEASE, FRONT, "models --browser", CLUSTER,
          pytest(pytest_files("cluster/findings", "findings"), "-k healthy")),
    Layer("lint-deepest", RELEASE, BACK, "models", "*.c *.h *.def .clang-tidy .lint-exempt scripts/lint",
          counted("scripts/lint")),
    Layer("workflows", RELEASE, BACK, "actionlint", ".github/",
          each("$TOOL_ACTIONLINT/bin/actionlint .github/workflows/*.yml")),
    Layer("model-large", RELEASE, BACK, "models", C_TESTS, ctest("build", "-L '^model-large$'")),
    Layer("simulation-long", RELEASE, BACK, "", f"{C_TESTS} scripts/sim",
          counted("SIM_LONG=yes scripts/sim --seeds 1-7000 --complete")),
    Layer("unit-sanitize", RELEASE, ALONE, "sanitize", UNIT, ctest("build-sanitize", "-LE '^model'")),
    Layer("simulation-assert", RELEASE, ALONE, "assert", C_TESTS,
          ctest("build-assert", "-R '^test_(sim|sim_membership|sim_histories|engine|engine_workarounds)$'",
                "SIM_SWITCHOVERS=${SIM_SWITCHOVERS:-100} SIM_SEEDS=${SIM_SEEDS:-30}")),
    # qemu-user lacks PR_SET_CHILD_SUBREAPER, which test_guard needs. The others take too long under emulation.
    Layer("arm64", RELEASE, ALONE, "arm64-tests --hosts", UNIT,
          ctest("build-arm64", "-LE '^model' -E '^(sim_|test_sim|test_(guard|cli|net_uv|lease_explore)$)'")),
    Layer("arm64-cluster", RELEASE, ALONE, "root arm64 --hosts --emulator", PACKAGES,
          pytest(ARM64, "", "PGQUORUM_TEST_PATIENCE=${PGQUORUM_TEST_PATIENCE:-10}")),
    Layer("overload-host", RELEASE, ALONE, "models", CLUSTER, pytest(OVERLOAD, "-k 'cpu_hog or disk'")),
    Layer("overload-clients", RELEASE, ALONE, "models", CLUSTER, pytest(OVERLOAD, "-k 'not (cpu_hog or disk)'")),
    Layer("packages-files", RELEASE, ALONE, f"{HOSTS} {RELEASES} arm64", "*", pytest(PACKAGE_FILES)),
    Layer("packages-data", RELEASE, ALONE, HOSTS, PACKAGES, pytest(PACKAGE_DATA)),
    Layer("packages-examples", RELEASE, ALONE, HOSTS, f"{PACKAGES} {MANUAL}", pytest(EXAMPLES)),
    Layer("packages-operation", RELEASE, ALONE, f"{HOSTS} {RELEASES}", f"{PACKAGES} {MANUAL}",
          pytest(pytest_files("packages", without=PACKAGE_APART))),
    Layer("ten-years", RELEASE, ALONE, "root program --hosts", f"{PACKAGES} docs/appliance.md",
          pytest(TEN_YEARS, "", "PGQUORUM_POWER_CUTS=${PGQUORUM_POWER_CUTS:-200}")),
    Layer("packages-release", RELEASE, ALONE, "root --release --deploy", "*", pytest(PACKAGE_RELEASE)),
    *(Layer(f"deploy-{path.removeprefix('tests/deploy/test_').removesuffix('.py')}", RELEASE, ALONE,
            f"{HOSTS} {RELEASES} --deploy kubernetes", DEPLOY, pytest((path,)))
      for path in pytest_files("deploy")),
    Layer("bench-failover", RELEASE, ALONE, "root models released minio", BENCH, benchmarks(
        "failover --released --json build/test-results/bench.json",
        "failover --released --no-consumers --only equal/power-cut:standby:for-good")),
    Layer("bench-backup", RELEASE, ALONE, "models released pgbackrest13", BENCH,
          benchmarks("backup --released", "backup --by-hand", "rejoin", "scrub", "import", "import --follow")),
    Layer("bench-outage", RELEASE, ALONE, "root models minio", BENCH, benchmarks(
        "loaded --repeat 2", "power-cut", "archive --repeat 5", "pgbouncer --calm-seconds 10")),
    Layer("bench-writes", RELEASE, ALONE, "root models", BENCH, benchmarks("writes --minutes 5")),
    Layer("bench-size", RELEASE, ALONE, "root models", BENCH, benchmarks("base-backup", "size --size 1000")),
    Layer("bench-warm", RELEASE, ALONE, "models", BENCH, benchmarks("warm")),
    Layer("bench-wal-size", RELEASE, ALONE, "root models minio", BENCH, benchmarks("wal-size")),
    Layer("bench-idle", RELEASE, ALONE, "models 0.7.0-optimised", BENCH, benchmarks("idle", "cost --idle-minutes 1")),
    Layer("bench-commits", RELEASE, ALONE, "root models released-optimised --valgrind", BENCH, benchmarks("commits")),
    Layer("bench-upgrade", RELEASE, ALONE, "models pg15 pg17", BENCH, benchmarks("upgrade --repeat 1")),
    Layer("bench-network", RELEASE, ALONE, "root models node-postgres drivers --drivers", BENCH, benchmarks(
        "vip --repeat 2", "vip --ttl 0.5", "false-failovers --minutes 0.5", "clients --repeat 2",
        "clients --others --repeat 1", "clients --plain --repeat 1", "sites")),
    Layer("bench-hosts", RELEASE, ALONE, f"root models {HOSTS} --deploy kubernetes", BENCH, benchmarks(
        "setup --repeat 1", "reboot --repeat 1", "members --repeat 1", "chart --repeat 2")),
    # It tests the last commit, not the working tree.
    Layer("fresh-host", RELEASE, ALONE, "root --hosts", "HEAD", each(
        "scripts/dev/chroot-test trixie --user --remove sh -c 'scripts/demo && scripts/demo --stop && scripts/test'")),
]
