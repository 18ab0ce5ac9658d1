"""What the clients do. Each workload makes operations, carries them out, and says what must hold for their history."""

import itertools
import json
import os
import random
import threading
import time
import traceback
from dataclasses import replace

import psycopg2

import append
import ids
import loss
import register
import slot
from edn import Keyword, Set
from history import FAIL, OK, UNKNOWN, Op
from jepsen.workloads.sessions import Session
from lab import checkers
from lab.features.slot_consumer import Consumer
from lab.processes import wait_for
from lab.writer import TIMEOUTS, Ledger, rest_after

KEYS = 10000  # rows there from the beginning; a run of hours needs fewer
APPEND, READ = Keyword("append"), Keyword("r")

# Who answered. The message makes the transaction one that writes: it is acknowledged only when a synchronous standby has
# it, so a server that lost the lock cannot acknowledge what it read before it noticed.
EVIDENCE = (
    "select current_setting('pgquorum.epoch', true), pg_is_in_recovery(), "
    "pg_logical_emit_message(true, 'jepsen', '')::text"
)


class Client(threading.Thread):
    """One operation after the other, `interval` seconds apart at least. After an unknown outcome the client goes on as
    another process, as Jepsen wants it."""

    processes = itertools.count()

    def __init__(self, workload, session, seed, interval):
        super().__init__(daemon=True)
        self.workload, self.session, self.interval = workload, session, interval
        self.random = random.Random(seed)
        self.stopping = threading.Event()

    def run(self):
        os.nice(5)  # this thread alone: what is tested goes first
        try:
            self.work()
        except Exception:
            self.workload.errors.append(f"a client broke down: {traceback.format_exc()}")

    def work(self):
        process = next(self.processes)
        while not self.stopping.is_set():
            op = self.workload.make(self.random, self.session)
            op.process, op.begun = process, time.monotonic()
            self.workload.ops.append(op)
            self.workload.carry_out(self.session, op)
            op.ended = time.monotonic()
            if op.outcome == UNKNOWN:
                process = next(self.processes)
            # Not to be what keeps a server busy that has just started on a slow machine.
            refused = self.session is not None and self.session.refused
            self.stopping.wait(max(self.interval, rest_after(op.outcome, refused)))
        if self.session is not None:
            self.session.close()


class Workload:
    """Subclasses set name, table (SQL) and clients, and say how an operation is made, done and judged."""

    name = ""
    tables = ()
    sessions = 4
    interval = 0.01
    enough = 50  # acknowledged operations: with less nothing was tested
    served = 10  # acknowledged operations that must follow the faults
    counted_at_finish = False  # only finish() collects what was received
    limit = 4.0  # seconds for one operation
    timeouts = (*TIMEOUTS, None)  # after which its sessions cancel, in turn; None is a polite one
    configuration = {}  # of the cluster, dynamic

    def __init__(self, lab, synchronous, others):
        """`others` are the workloads of the run by name."""
        self.lab, self.synchronous, self.others = lab, synchronous, others
        self.ops, self.errors = Ledger(), []
        self.final_reads = []  # that our own checkers get in another way
        self.clients = []
        self.numbers = itertools.count(1)

    def prepare(self):
        """Called when all tables exist and no client runs yet."""

    def start_client(self, session, seed, slower=1):
        self.clients.append(Client(self, session, seed, self.interval * slower))
        self.clients[-1].start()

    def start(self, watch, seed):
        for number, timeout in zip(range(self.sessions), itertools.cycle(self.timeouts)):
            session = Session(watch, self.lab.nodes, limit=self.limit, cancel_after=timeout)
            self.start_client(session, f"{seed} {self.name} {number}")

    def stop(self):
        for client in self.clients:
            client.stopping.set()
        for client in self.clients:
            client.join()

    def carry_out(self, session, op):
        """One operation with its outcome. Until `commits` is called nothing can have been committed."""
        op.outcome, sqlstate = FAIL, None
        committing = []
        try:
            session.open()
            op.server = session.node.name
            with session as cursor:
                op.result = self.perform(cursor, op, lambda: committing.append(True))
            sqlstate = "00000"
            session.found_primary()
        except psycopg2.Error as error:
            sqlstate, op.error = error.pgcode, f"{error.pgcode}: {error}".strip().replace("\n", " ")
        op.outcome = session.conclude(bool(committing) or sqlstate == "00000", sqlstate, stays=session.pinned is not None)
        if op.outcome != OK:
            op.result = None

    def ready(self):
        """Whether faults may begin."""
        return True

    def finish(self):
        """Final reads, when all is well again."""

    def problems(self):
        """What is wrong about the history."""
        raise NotImplementedError

    def remarks(self):
        """What should be said and is no problem."""
        return []

    def coverage(self):
        """How often each situation that the workload exists for was observed. A zero fails the run."""
        return {}

    def acknowledged(self):
        return self.ops.acknowledged()

    def epochs(self):
        """The history in parts within which everything is promised: whole, or with asynchronous replication, where a
        failover may take the last writes with it, each epoch by itself. A takeover also ends a part. What nobody knows
        the end of is in each."""
        if self.synchronous and not self.lab.overrides:
            return [self.ops]

        def part(op):
            return sum(op.epoch > takeover.epoch for takeover in self.lab.overrides) if self.synchronous else op.epoch

        parts = sorted(set(map(part, self.acknowledged())))
        return [[op for op in self.ops if op.outcome != OK or part(op) == number] for number in parts]


def evidence(cursor, op):
    cursor.execute(EVIDENCE)
    epoch, op.in_recovery, _ = cursor.fetchone()
    op.epoch = int(epoch) if epoch else None


class Writers(Workload):
    """Sessions open to every node, writing all the time, whatever the node is: a second writable primary cannot hide."""

    name = "set"
    tables = ("create table jepsen_set (id bigint primary key)",)
    each = 2  # sessions per node
    insert = (
        "insert into jepsen_set values (%s) returning current_setting('pgquorum.epoch', true), pg_is_in_recovery(), "
        "pg_current_wal_insert_lsn() - '0/0'"
    )

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.present = {}

    def start(self, watch, seed):
        for number, node in enumerate(self.lab.nodes * self.each):
            timeout = self.timeouts[0] if number < len(self.lab.nodes) else None
            self.start_client(Session(watch, self.lab.nodes, pinned=node, cancel_after=timeout), f"{seed} {number}")

    def make(self, _random, _session):
        return Op(None, "add", next(self.numbers))

    def perform(self, cursor, op, commits):
        commits()
        cursor.execute(self.insert, (op.value,))
        epoch, op.in_recovery, lsn = cursor.fetchone()
        op.epoch, op.lsn = int(epoch) if epoch else None, int(lsn)

    def windows(self, present):
        """What was lost, and what of that was not to be."""
        return loss.windows(self.ops, present, *self.lab.loss_limits(), lambda op: checkers.excused(op, self.lab.thaws))

    def finish(self):
        for node in self.lab.nodes:
            begun = time.monotonic()
            present = self.present[node.name] = [row[0] for row in node.sql(f"select id from jepsen_{self.name}")]
            op = Op(next(Client.processes), "read", None, begun, time.monotonic(), OK, Set(present), node.name)
            self.final_reads.append(op)

    def problems(self):
        found = checkers.epoch_violations(self.ops, self.lab.overrides if self.synchronous else self.lab.thaws)
        kept = [takeover for takeover in self.lab.overrides if takeover.kept]
        for name, present in self.present.items():
            found += [f"{name}: {problem}" for problem in self.ops.invented(present)]
            if self.synchronous:
                found += [f"{name}: {problem}" for problem in self.ops.lost(present, kept)]
            else:
                found += [f"{name}: {problem}" for problem in self.windows(present)[1]]
        if len({frozenset(present) for present in self.present.values()}) > 1:
            found.append(f"the nodes differ: {({name: len(present) for name, present in self.present.items()})}")
        return found

    def remarks(self):
        if self.lab.overrides and self.present:
            lost = checkers.lost(self.ops, next(iter(self.present.values())))
            return [f"acknowledged commits that each takeover cost: {[sum(map(t.excuses, lost)) for t in self.lab.overrides]}"]
        if self.synchronous or not self.present:
            return []
        windows = self.windows(next(iter(self.present.values())))[0]
        return [f"lost within the documented window: {window}" for window in windows]


class Repeats(Writers):
    """Sessions that follow the primary. An impolite one repeats a write of unknown outcome until it succeeds, also if it
    then only finds its row. That is one operation."""

    name = "repeats"
    tables = ("create table jepsen_repeats (id bigint primary key)",)
    sessions = 3
    interval = 0.05
    enough = 20
    insert = (
        "with attempt as (insert into jepsen_repeats values (%s) on conflict do nothing) "
        "select current_setting('pgquorum.epoch', true), pg_is_in_recovery(), pg_current_wal_insert_lsn() - '0/0'"
    )

    def start(self, watch, seed):
        Workload.start(self, watch, seed)

    def carry_out(self, session, op):
        super().carry_out(session, op)
        stopping = threading.current_thread().stopping
        while op.outcome == UNKNOWN and session.cancel_after and not stopping.wait(rest_after(FAIL, session.refused)):
            super().carry_out(session, op)
            if op.outcome == FAIL:
                op.outcome = UNKNOWN  # an earlier attempt may have committed


class Transactions(Workload):
    """Serializable transactions that append to lists and read them."""

    name = "append"
    tables = (
        "create table jepsen_append (k int primary key, v int[] not null)",
        f"insert into jepsen_append select k, '{{}}' from generate_series(0, {KEYS - 1}) k",
    )
    keys, appends_per_key = 5, 60

    def make(self, rng, _session):
        value = []
        for _ in range(rng.randint(1, 4)):
            if rng.random() < 0.5:
                element = next(self.numbers)
                value.append([APPEND, self.key(rng, element), element])
            else:
                value.append([READ, self.key(rng, len(self.ops) or 1), None])
        return Op(None, "txn", value)

    def key(self, rng, element):
        """A few at a time, and others after some appends: lists stay short."""
        key = element // (self.keys * self.appends_per_key) * self.keys + rng.randrange(self.keys)
        assert key < KEYS, "the run is too long for the keys that there are"
        return key

    def perform(self, cursor, op, commits):
        cursor.execute("begin isolation level serializable")
        evidence(cursor, op)
        result = []
        for f, key, element in op.value:
            if f == APPEND:
                cursor.execute("update jepsen_append set v = v || %s where k = %s", (element, key))
                result.append([f, key, element])
            else:
                cursor.execute("select v from jepsen_append where k = %s", (key,))
                result.append([f, key, cursor.fetchone()[0]])
        commits()
        cursor.execute("commit")
        return result

    def finish(self):
        used = sorted({mop[1] for op in self.ops for mop in op.value})
        for at in range(0, len(used), 500):
            keys = used[at : at + 500]
            op = Op(next(Client.processes), "txn", [[READ, key, None] for key in keys], time.monotonic())
            node = self.lab.wait_primary()
            rows = dict(node.sql("select k, v from jepsen_append where k = any(%s)", keys))
            op.server, op.epoch, op.outcome, op.ended = node.name, node.epoch(), OK, time.monotonic()
            op.result = [[READ, key, rows[key]] for key in keys]
            self.ops.append(op)

    def problems(self):
        found = []
        for part in self.epochs():
            found += append.check(part, elsewhere=() if part is self.ops else self.ops).problems()
        return found


class Registers(Workload):
    """Single statements on single rows."""

    name = "register"
    tables = (
        "create table jepsen_register (k int primary key, v int)",
        f"insert into jepsen_register select k, null from generate_series(0, {KEYS - 1}) k",
    )
    ops_per_key = 300
    confirm = "with m as materialized (select pg_logical_emit_message(true, 'jepsen', ''))"
    answer = "v, current_setting('pgquorum.epoch', true), pg_is_in_recovery()"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.seen, self.undecided = {}, []

    def make(self, rng, _session):
        number = next(self.numbers)
        key = number // self.ops_per_key
        f = rng.choice(["read", "write", "cas"])
        value = {"read": None, "write": number, "cas": [self.seen.get(key), number]}[f]
        if f == "cas" and value[0] is None:
            f, value = "write", number
        return Op(None, f, [key, value])

    def perform(self, cursor, op, commits):
        key, value = op.value
        commits()
        if op.f == "read":
            cursor.execute(f"{self.confirm} select {self.answer} from jepsen_register, m where k = %s", (key,))
        elif op.f == "write":
            cursor.execute(f"update jepsen_register set v = %s where k = %s returning {self.answer}", (value, key))
        else:
            sql = f"update jepsen_register set v = %s where k = %s and v = %s returning {self.answer}"
            cursor.execute(sql, (value[1], key, value[0]))
        row = cursor.fetchone()
        if row is None:
            raise NotEqual
        seen, epoch, op.in_recovery = row
        op.epoch = int(epoch) if epoch else None
        self.seen[key] = seen
        return [key, seen if op.f == "read" else value]

    def carry_out(self, session, op):
        try:
            super().carry_out(session, op)
        except NotEqual:
            session.deadline, op.outcome, op.error = None, FAIL, "another value"
            self.seen.pop(op.value[0], None)

    def problems(self):
        found = []
        for part in self.epochs():
            problems, undecided = register.check(part, None if part is self.ops else register.ANY)
            found += problems
            self.undecided += undecided
        return found

    def remarks(self):
        return [f"neither right nor wrong for sure: {words}" for words in self.undecided]


class NotEqual(Exception):
    """The register had another value than the one to be replaced."""


class Numbers(Workload):
    """A counter that all draw from: whoever asks after another was answered gets more."""

    name = "ids"
    tables = ("create table jepsen_ids (v int not null)", "insert into jepsen_ids values (0)")
    sessions = 3

    def make(self, _random, _session):
        return Op(None, "next")

    def perform(self, cursor, op, commits):
        commits()
        cursor.execute(
            "update jepsen_ids set v = v + 1 returning v, current_setting('pgquorum.epoch', true), pg_is_in_recovery()"
        )
        number, epoch, op.in_recovery = cursor.fetchone()
        op.epoch = int(epoch) if epoch else None
        return number

    def problems(self):
        return [problem for part in self.epochs() for problem in ids.check(part)]


class Bank(Workload):
    """Transfers between accounts: whoever looks, on whatever node, sees the same total."""

    name = "bank"
    accounts, balance = 8, 100
    tables = (
        "create table jepsen_bank (k int primary key, v int not null)",
        f"insert into jepsen_bank select k, {balance} from generate_series(1, {accounts}) k",
    )
    sessions = 2
    interval = 0.02

    def start(self, watch, seed):
        for number, node in enumerate(self.lab.nodes):
            self.start_client(Session(watch, self.lab.nodes, pinned=node), f"{seed} read {number}", slower=5)
        super().start(watch, seed)

    def make(self, rng, session):
        if session.pinned is not None:
            return Op(None, "read")
        a, b = rng.sample(range(1, self.accounts + 1), 2)
        return Op(None, "transfer", {Keyword("from"): a, Keyword("to"): b, Keyword("amount"): rng.randint(1, 5)})

    def perform(self, cursor, op, commits):
        if op.f == "read":
            cursor.execute("select k, v from jepsen_bank")
            return dict(cursor.fetchall())
        cursor.execute("begin isolation level repeatable read")
        evidence(cursor, op)
        for key, sign in (("from", -1), ("to", 1)):
            amount = sign * op.value["amount"]
            cursor.execute("update jepsen_bank set v = v + %s where k = %s", (amount, op.value[key]))
        commits()
        cursor.execute("commit")
        return op.value

    def problems(self):
        total = self.accounts * self.balance
        reads = [op for op in self.acknowledged() if op.f == "read"]
        return [f"the total is not {total}: {op}" for op in reads if sum(op.result.values()) != total]

    def coverage(self):
        return {f"{f}s": sum(op.f == f for op in self.acknowledged()) for f in ("read", "transfer")}


class Configuration(Workload):
    """A key of the cluster's configuration as a register, through the REST API of any node."""

    name = "config"
    tables = ()
    sessions = 3
    interval = 0.1
    key = "max_timelines_history"  # any number is harmless, and is shown without a login

    def start(self, watch, seed):
        for number in range(self.sessions):
            self.start_client(None, f"{seed} config {number}")

    def make(self, rng, _session):
        number = next(self.numbers)
        op = Op(None, "read" if rng.random() < 0.5 else "write", [self.key, number])
        if op.f == "read":
            op.value[1] = None
        op.server = rng.choice(self.lab.nodes).name
        return op

    def carry_out(self, _session, op):
        node = self.lab.node(op.server)
        try:
            if op.f == "read":
                status, answer = node.rest("/config?consistent=true")
                op.result = [self.key, answer.get(self.key) if status == 200 else None]
            else:
                status, answer = node.rest("/config", "PATCH", {self.key: op.value[1]})
                op.result = op.value
        except ConnectionRefusedError as error:
            op.outcome, op.error = FAIL, str(error)
            return
        except (OSError, json.JSONDecodeError) as error:
            op.outcome, op.error = UNKNOWN, repr(error)
            return
        if status != 200:
            op.error = f"{status} {answer}"
        op.outcome = OK if status == 200 else FAIL if status in (400, 409, 412) or op.f == "read" else UNKNOWN

    def problems(self):
        problems, undecided = register.check(self.ops)
        return problems + undecided  # there is but one key


def replace_lost_slot(lab, name, plugin):
    """As its owner would. The agents then log the gap."""
    primary = lab.wait_primary()
    if name in primary.rest("/slots")[1]["lost"]:
        primary.sql("select pg_drop_replication_slot(slot_name) from pg_replication_slots"
                    " where slot_name = %s and restart_lsn is null", name)
        primary.sql("select pg_create_logical_replication_slot(%s, %s)"
                    " where not exists (select from pg_replication_slots where slot_name = %s)", name, plugin, name)


def slot_gaps(lab, name, synchronous):
    """The gaps of one slot that the agents have logged."""
    lines = [line for host in lab.hosts for line in host.whole_log().splitlines() if f"slot {name} " in line]
    gaps = slot.gaps_told("\n".join(lines))
    if not synchronous:  # the former slot may have stood behind what the failover lost
        gaps = {replace(gap, begin=0) for gap in gaps}
    return gaps


class Slot(Workload):
    """A consumer of a logical slot that keeps no position of its own: it goes on with whatever comes."""

    name = "slot"
    counted_at_finish = True
    enough = 1
    configuration = {
        "slots": {"jepsen": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}},
        "postgresql": {"parameters": {"wal_level": "logical"}},
    }

    def __init__(self, *arguments):
        super().__init__(*arguments)
        # A server that fell silent is left after some seconds.
        alive = {"keepalives_idle": 1, "keepalives_interval": 1, "keepalives_count": 3, "tcp_user_timeout": 4000}
        self.consumer = Consumer(self.lab.multi_dsn(**alive), "jepsen", "jepsen_set")
        self.present, self.gaps = set(), set()

    def start(self, _watch, _seed):
        self.consumer.start()

    def ready(self):
        """Standbys take a slot over when its consumer has come far enough."""
        return all(node.sql("select 1 from pg_replication_slots where slot_name = 'jepsen'") for node in self.lab.nodes)

    def finish(self):
        """Everything was written; the consumer reads on until it has all that is there."""
        self.present = {row[0] for row in self.lab.wait_primary().sql("select id from jepsen_set")}
        begun = time.monotonic()
        try:
            wait_for(self.has_all, "the consumer to have all", 60)
        except AssertionError:
            pass  # the checker names what is missing
        self.consumer.stop()
        self.ops.append(Op(next(Client.processes), "consume", None, begun, time.monotonic(), OK, self.consumer.seen))

    def has_all(self):
        """But for what the cluster has said to be lost."""
        replace_lost_slot(self.lab, "jepsen", "test_decoding")
        self.gaps = slot_gaps(self.lab, "jepsen", self.synchronous)
        seen = set(self.consumer.seen)
        if not self.gaps:
            return self.present <= seen
        return not slot.unexplained(self.others["set"].ops, self.present, seen, self.gaps)

    def problems(self):
        return slot.check(self.others["set"].ops, self.present, self.consumer.seen, self.gaps)

    def remarks(self):
        lost = self.present - set(self.consumer.seen)
        words = f"the slot was made anew {len(self.gaps)} times, and said so; {len(lost)} changes lay between"
        return [words] if self.gaps else []


class Claims(Workload):
    """Who says that it is the primary, and under which epoch: what a load balancer goes by."""

    name = "claims"
    interval = 0.05

    def start(self, watch, seed):
        for number, _ in enumerate(self.lab.nodes):
            self.start_client(None, f"{seed} claims {number}")

    def make(self, rng, _session):
        return Op(None, "claim", server=rng.choice(self.lab.nodes).name)

    def carry_out(self, _session, op):
        op.outcome = FAIL
        try:
            status, answer = self.lab.node(op.server).rest("/primary", timeout=2.0)
        except (OSError, json.JSONDecodeError) as error:
            op.error = repr(error)
            return
        if status == 200:
            op.outcome, op.epoch, op.in_recovery = OK, answer["pgquorum"]["epoch"], False
            op.result = [op.server, op.epoch]

    def problems(self):
        return checkers.epoch_violations(self.ops, self.lab.overrides)


ALL = {workload.name: workload for workload in (Writers, Repeats, Transactions, Registers, Numbers, Bank, Configuration, Claims, Slot)}
