"""The plan of the init profile. Each round opens with a scenario of overlapping faults, and drawn faults join it."""

import itertools
import random

from jepsen.faults.replay import HOLDS
from jepsen.faults.wal import DAMAGES
from jepsen.plans.nemesis import Step, make_plan

DRAWN_SECONDS = 15  # of drawn faults in each round
DAMAGE_SECONDS = (4, 12, 20)  # until the last host boots: within init's boot_timeout of 30 s, also on a slow machine
HEALING_SECONDS = 6  # about what follows


def held_and_unfenced(hold):
    def scenario(rng, ttl):
        # Either fault may end first: a standby that resumes replay must not return to the former primary.
        return [(0, hold, rng.uniform(5, 8) * ttl), (1, "unfenced", rng.uniform(5, 7) * ttl)]

    return scenario


def held_and(fault):
    return lambda rng, ttl: [(0, rng.choice(list(HOLDS)), rng.uniform(4, 7) * ttl), (1, fault, rng.uniform(2, 5) * ttl)]


def alone(fault):
    return lambda rng, ttl: [(0, fault, rng.uniform(4, 6) * ttl)]


# Each returns its faults as (begin, name, duration), in seconds.
SCENARIOS = {
    **{f"{name.removeprefix('replay-')}-unfenced": held_and_unfenced(name) for name in HOLDS},
    "held-isolated": held_and("primary-isolated"),
    "held-emptied": held_and("emptied"),
    "emptied": alone("emptied"),
    "emptied-founder": alone("emptied-founder"),
    "emptied-founder-first": alone("emptied-founder-first"),
    "reinstalled": lambda _rng, _ttl: [(0, "reinstalled", 0)],
    **dict.fromkeys(DAMAGES),  # no other fault joins them
}


def make_round(rng, scenario, faults, ttl, lasts):
    if scenario in DAMAGES:
        seconds = rng.choice(DAMAGE_SECONDS) if scenario.endswith(("failover", "outage")) else DAMAGE_SECONDS[0]
        return [Step(seconds + HEALING_SECONDS, scenario, seconds, rng.getrandbits(32))]
    timed = SCENARIOS[scenario](rng, ttl)
    opened, end = timed[-1][0], max(begin + seconds for begin, _, seconds in timed)
    if "kill-on-held" in faults and timed[0][1] in HOLDS and rng.random() < 0.5:
        timed.append((opened + rng.uniform(0.5, 3) * ttl, "kill-on-held", 0))
    # Drawn faults strike during the scenario's failover, or around its end, when hosts return.
    begin = opened + rng.uniform(0.5, 2) * ttl if rng.random() < 0.35 else max(opened, end - rng.uniform(0, 2) * ttl)
    for step in make_plan(rng.getrandbits(32), faults, DRAWN_SECONDS, ttl, lasts) if faults else []:
        timed.append((begin, step.name, step.lasts))
        begin += step.after
    timed.sort(key=lambda fault: fault[0])
    nexts = [fault[0] for fault in timed[1:]] + [max(begin, end)]
    return [Step(until - at, name, seconds, rng.getrandbits(32)) for (at, name, seconds), until in zip(timed, nexts)]


def make_rounds(options):
    """Rounds for --time seconds. Every scenario comes once before any comes again."""
    rng, rounds, total = random.Random(f"plan {options.seed}"), [], 0.0
    shuffled = (rng.sample(options.scenarios, len(options.scenarios)) for _ in itertools.count())
    for scenario in itertools.chain.from_iterable(shuffled):
        if total >= options.time:
            return rounds
        rounds.append(make_round(rng, scenario, options.faults, options.ttl, options.lasts))
        total += max(1, sum(step.after for step in rounds[-1]))
