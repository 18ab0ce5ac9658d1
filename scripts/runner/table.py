"""The layers of scripts/test. Within a lane they run in this order. docs/internals/testing.md describes them."""

from .layer import RELEASES, ROOT, Command, Counts, Lane, Layer, Level, pytest_files

GATE, VERDICT, SEARCH = Level.GATE, Level.VERDICT, Level.SEARCH
FRONT, BACK, ALONE = Lane.FRONT, Lane.BACK, Lane.ALONE


def ctest(directory: str, selection: str, variables: str = "") -> Command:
    options = '-j $CORES --output-on-failure --test-output-size-passed 1000000 --output-junit "$JUNIT"'
    return Command(f"{variables} ctest --test-dir {directory} {options} {selection}", Counts.JUNIT)


def pytest(tests: tuple[str, ...], options: str = "", variables: str = "") -> Command:
    text = f'{variables} scripts/python -m pytest -q --junitxml="$JUNIT" {options} {" ".join(tests)} $PYTEST_ARGS'
    return Command(text if tests else "false", Counts.JUNIT, tests)


def counted(text: str) -> Command:
    return Command(text, Counts.LAST_LINE)


def each(*lines: str) -> Command:
    return Command("\n".join(lines), Counts.STATUS)


def benchmarks(*lines: str) -> Command:
    return each(*(f"tests/bench/{line}" for line in lines))


# Needs
VERSIONS = "pg12 pg13 pg14 pg15 pg16 pg17 pg18 pg19"
UPGRADE = "pg15 pg17 pg18"  # the scenario goes to 18 from the version of Debian 12 or 13
NODES = (f"models {RELEASES} minio node-postgres drivers haproxy13 patroni4 patroni5 "
         f"pgbackrest13 pgbouncer13 --browser --drivers --extensions --wal-e wal-e schemas {VERSIONS}")
HOSTS = "program packaged --hosts minio"

# Each folder of tests/cluster is a shard. Those of endurance/ and debezium/ have other needs, and
# those of manual/ are all in the gate.
FEATURES = sorted({path.split("/")[2] for path in pytest_files("cluster/*")} - {"endurance", "debezium", "manual"})
OF_FEATURES = tuple(path for feature in FEATURES for path in pytest_files(f"cluster/{feature}"))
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
BRIEFLY = "PGQUORUM_TEST_DURATION=60 PGQUORUM_TEST_SECONDS=600"
SHORT = "PGQUORUM_TEST_SHORT=1"
ON = {major: f"PGQUORUM_TEST_BIN_DIR=$TOOL_PG{major}/bin" for major in range(12, 20)}
ON[19] += " PGQUORUM_TEST_PATH=$TOOL_PG19/pgbackrest"
WITH_BLOCKS = "PGQUORUM_TEST_PATH=$(dirname $PGQUORUM_TEST_PGBACKREST13)"  # new repositories are then block-level
LIFE = "jepsen/run --profile life --time 300 --ttl 5 --seed {} --topology {} --repository {} --theme {} --shape {}"
PLAIN_LIVES = [LIFE.format(2, "one", "directory", "backups", "plain"),
               LIFE.format(2, "two-and-witness", "member", "disks", "plain"),
               LIFE.format(2, "three", "directory", "upgrade", "plain"),
               f"{WITH_BLOCKS} " + LIFE.format(3, "three", "directory", "restores", "plain")]
SHAPED_LIVES = [LIFE.format(2, "two", "s3", "hosts", "production"),
                LIFE.format(2, "five", "s3", "restores", "production"),
                LIFE.format(2, "two-sites", "s3", "hosts", "production")]
# The seeds stay until they pass. Otherwise the next run would draw others, and forget the failure.
FRESH_SEEDS = """drawn=build/test-results/first-fresh-seed
    [[ -s $drawn ]] || echo $((100000 + SRANDOM % 1000000000)) >$drawn
    first=${SIM_FIRST_FRESH:-$(<$drawn)}
    echo SIM_FIRST_FRESH=$first
    build/tests/sim/sim --seeds $first-$((first + 999)) || exit
    [[ $first != $(<$drawn) ]] || rm $drawn"""
FUZZ_COUNTS = """awk '$2 { print "FAILED: build-fuzz/" $1 ".log"; f++ }
    END { print NR - f " passed, " f + 0 " failed, " }'"""

LAYERS = [
    Layer("standalone", GATE, FRONT, "models", pytest(STANDALONE, "-n $CORES -m gate")),
    Layer("harness", GATE, FRONT, "models", pytest(HARNESS, "-n $CORES")),
    Layer("unit", GATE, FRONT, "sanitize", ctest("build-sanitize", "-LE '^(model|exploration)'", SHORT)),
    Layer("scenarios", GATE, FRONT, f"models released {UPGRADE}", pytest(pytest_files("scenarios"), WORKERS)),
    Layer("jepsen", GATE, FRONT, "root models", counted("jepsen/suite smoke")),
    Layer("lint", GATE, BACK, "models", counted("LINT_DEPTH=shallow scripts/lint")),
    Layer("explorations", GATE, BACK, "models", ctest("build", "-L '^(exploration|model)$'", SHORT)),
    Layer("simulation", GATE, BACK, "models", counted("build/tests/sim/sim --seeds 1-100")),

    Layer("marked", VERDICT, FRONT, NODES,
          pytest(OF_FEATURES, f"{WORKERS} -m 'verdict and not gate'", BRIEFLY)),

    *(Layer(f"cluster-{feature}", SEARCH, FRONT, NODES,
            pytest(pytest_files(f"cluster/{feature}"), f"{WORKERS} -m 'not (gate or verdict)'", BRIEFLY))
      for feature in FEATURES),
    Layer("cluster-debezium", SEARCH, FRONT, f"root models debezium wal2json --drivers {UPGRADE}",
          pytest(pytest_files("cluster/debezium"), "-n $CORES")),
    *(Layer(f"postgresql-{major}", SEARCH, FRONT, f"models pg{major}",  # the gate has 15 and 17
            pytest(ON_EVERY_VERSION, WORKERS, ON[major]), repeats=True) for major in (12, 13, 14, 16)),
    Layer("postgresql-18", SEARCH, FRONT, "models pg18 pg19 pgbackrest13",
          pytest(ON_EVERY_VERSION + BY_VERSION + MAJOR_UPGRADE + BLOCKS, WORKERS, ON[18]), repeats=True),
    Layer("postgresql-19", SEARCH, FRONT, "models released pg19",
          pytest(pytest_files("scenarios", without=MAJOR_UPGRADE) + BY_VERSION + HISTORY, WORKERS, ON[19]),
          repeats=True),
    Layer("acceptance", SEARCH, FRONT, "models",  # those two need a newer version, and run in the next shard
          pytest(pytest_files("acceptance"), "-n $CORES --dist loadfile -k 'not (test_5_4 or test_5_5)'")),
    Layer("acceptance-18", SEARCH, FRONT, "models pg18", pytest(pytest_files("acceptance", "05_*"), "", ON[18])),
    Layer("jepsen-life", SEARCH, FRONT, "root models pg13 minio",
          counted("jepsen/run --profile life --seed 1 --time 180 --ttl 5 --shape plain")),
    Layer("jepsen-life-shape", SEARCH, FRONT, "root models pg13 minio pgbackrest13",
          counted(f"{WITH_BLOCKS} jepsen/run --profile life --seed 1 --time 180 --ttl 5 --shape production "
                  "--topology three --step 'lost primary'")),
    Layer("unit-long", SEARCH, FRONT, "all", ctest("build", "-LE '^model(-large)?$'")),
    Layer("mutants-postgresql", SEARCH, FRONT, f"root models minio pgbackrest13 {UPGRADE}",
          counted("tests/mutants/run --build build --with-postgresql")),
    Layer("mutants", SEARCH, BACK, "models", counted("tests/mutants/run --build build --without-postgresql")),
    Layer("clang", SEARCH, BACK, "", each("scripts/build clang")),
    Layer("lint-deep", SEARCH, BACK, "models actionlint",
          each("LINT_DEPTH=medium scripts/lint", "$TOOL_ACTIONLINT/bin/actionlint .github/workflows/*.yml")),
    Layer("simulation-fresh", SEARCH, BACK, "models", counted(FRESH_SEEDS)),
    Layer("ten-years-short", SEARCH, ALONE, "root program packaged --hosts", pytest(TEN_YEARS)),
    Layer("fuzz", SEARCH, ALONE, "fuzz", counted(f"tests/fuzz/run 10 2 | {FUZZ_COUNTS}")),
    Layer("jepsen-long", SEARCH, FRONT, "root models", counted("jepsen/suite ci")),
    *(Layer(f"jepsen-{mode}", SEARCH, FRONT, "root models", counted(f"jepsen/suite sites-{mode}"))
      for mode in ("standby", "synchronous")),
    Layer("jepsen-lives", SEARCH, FRONT, "root models pg13 minio pgbackrest13", each(*PLAIN_LIVES)),
    Layer("jepsen-lives-shape", SEARCH, FRONT, "root models pg13 minio", each(*SHAPED_LIVES)),
    Layer("sanitize", SEARCH, FRONT, "models sanitize",
          pytest(CORE, "-n $((CORES + 1))", "PGQUORUM_BINARY=$PWD/build-sanitize/src/pgquorum "
                 "PGQUORUM_TEST_PATIENCE=${PGQUORUM_TEST_PATIENCE:-4}"), repeats=True),
    Layer("endurance", SEARCH, FRONT, "models", pytest(LONG, "-n $CORES")),
    *(Layer(f"churn-{major}", SEARCH, FRONT, f"models pg{major}",
            pytest(CHURN, "-k 'not proof'", f"{ON[major]} PGQUORUM_CHURN_SECONDS=${{PGQUORUM_CHURN_SECONDS:-600}}"),
            repeats=True)
      for major in (13, 15, 18)),
    Layer("mutants-procedures", SEARCH, FRONT, f"models {UPGRADE}",
          counted("tests/mutants/run --build build --list tests/mutants/procedures")),
    Layer("mutants-changed", SEARCH, FRONT, "", each("tests/mutants/changed")),
    Layer("healthy", SEARCH, FRONT, "models --browser",
          pytest(pytest_files("cluster/findings", "findings"), "-k healthy"), repeats=True),
    Layer("model-large", SEARCH, BACK, "models", ctest("build", "-L '^model-large$'")),
    Layer("simulation-long", SEARCH, BACK, "", counted("SIM_LONG=yes scripts/sim --seeds 1-7000 --complete")),
    Layer("unit-sanitize", SEARCH, ALONE, "sanitize", ctest("build-sanitize", "-LE '^model'"), repeats=True),
    Layer("simulation-assert", SEARCH, ALONE, "assert",
          ctest("build-assert", "-R '^test_(sim|sim_membership|sim_histories|engine|engine_workarounds)$'",
                "SIM_SWITCHOVERS=${SIM_SWITCHOVERS:-100} SIM_SEEDS=${SIM_SEEDS:-30}")),
    # qemu-user lacks PR_SET_CHILD_SUBREAPER, which test_guard needs. The others take too long under emulation.
    Layer("arm64", SEARCH, ALONE, "arm64-tests --hosts",
          ctest("build-arm64", "-LE '^model' -E '^(sim_|test_sim|test_(guard|cli|net_uv|lease_explore)$)'"),
          repeats=True),
    Layer("arm64-cluster", SEARCH, ALONE, "root arm64 --hosts --emulator",
          pytest(ARM64, "", "PGQUORUM_TEST_PATIENCE=${PGQUORUM_TEST_PATIENCE:-10}")),
    Layer("overload-host", SEARCH, ALONE, "models", pytest(OVERLOAD, "-k 'cpu_hog or disk'")),
    Layer("overload-clients", SEARCH, ALONE, "models", pytest(OVERLOAD, "-k 'not (cpu_hog or disk)'")),
    Layer("packages-files", SEARCH, ALONE, f"{HOSTS} {RELEASES} arm64", pytest(PACKAGE_FILES)),
    Layer("packages-data", SEARCH, ALONE, HOSTS, pytest(PACKAGE_DATA)),
    Layer("packages-examples", SEARCH, ALONE, HOSTS, pytest(EXAMPLES)),
    Layer("packages-operation", SEARCH, ALONE, f"{HOSTS} {RELEASES}",
          pytest(pytest_files("packages", without=PACKAGE_APART))),
    Layer("ten-years", SEARCH, ALONE, "root program packaged --hosts",
          pytest(TEN_YEARS, "", "PGQUORUM_TEST_ROUNDS=${PGQUORUM_TEST_ROUNDS:-200}")),
    Layer("packages-release", SEARCH, ALONE, "root --release --deploy", pytest(PACKAGE_RELEASE)),
    *(Layer(f"deploy-{path.removeprefix('tests/deploy/test_').removesuffix('.py')}", SEARCH, ALONE,
            f"{HOSTS} {RELEASES} --deploy kubernetes", pytest((path,)))
      for path in pytest_files("deploy")),
    Layer("bench-failover", SEARCH, ALONE, "root models released minio", benchmarks(
        "failover --released --json build/test-results/bench.json",
        "failover --released --no-consumers --only equal/power-cut:standby:for-good")),
    Layer("bench-backup", SEARCH, ALONE, "models released pgbackrest13",
          benchmarks("backup --released", "backup --by-hand", "rejoin", "scrub", "import", "import --follow")),
    Layer("bench-bucket", SEARCH, ALONE, "root models minio", benchmarks("rebuild", "wal-size")),
    Layer("bench-wide", SEARCH, ALONE, "root models", benchmarks("wide")),
    Layer("bench-databases", SEARCH, ALONE, "models pg15 pg17", benchmarks(
        "everyday", "backup --databases 100", "scrub --databases 100", "upgrade --databases 60", "import --roles",
        "upgrade --repeat 1")),
    Layer("bench-outage", SEARCH, ALONE, "root models minio", benchmarks(
        "loaded --repeat 2", "power-cut", "archive --repeat 5", "pgbouncer --calm-seconds 10")),
    Layer("bench-size", SEARCH, ALONE, "root models", benchmarks(
        "base-backup", "size --size 1000", "warm", "writes --minutes 5")),
    Layer("bench-idle", SEARCH, ALONE, "models 0.7.0-optimised", benchmarks("idle", "cost --idle-minutes 1")),
    Layer("bench-commits", SEARCH, ALONE, "root models released-optimised --valgrind", benchmarks("commits")),
    Layer("bench-network", SEARCH, ALONE, "root models node-postgres drivers --drivers", benchmarks(
        "vip --repeat 2", "vip --ttl 0.5", "false-failovers --minutes 0.5", "clients --repeat 2",
        "clients --others --repeat 1", "clients --plain --repeat 1", "sites")),
    Layer("bench-hosts", SEARCH, ALONE, f"root models {HOSTS} --deploy kubernetes", benchmarks(
        "setup --repeat 1", "reboot --repeat 1", "members --repeat 1", "chart --repeat 2")),
    # It tests the last commit, not the working tree.
    Layer("fresh-host", SEARCH, ALONE, "root --hosts", each(
        "scripts/dev/chroot-test trixie --user --remove sh -c 'scripts/demo && scripts/demo --stop && scripts/test'")),
]
