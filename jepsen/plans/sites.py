"""The plan of the sites profile. Each round opens with a scenario on a healthy cluster, and drawn faults follow."""

import random
import time

from jepsen.plans.nemesis import Step, make_plan

DRAWN_SECONDS = 12  # of drawn faults in each round


def drill(name):
    return lambda _rng, _ttl: [(1, name, 0)]


def struck_switchover(rng, ttl):
    seconds = rng.uniform(1, 5) * ttl
    return [(rng.uniform(0.2, 3), "site-switchover", 0), (seconds, rng.choice(["link-cut", "site-lost"]), seconds)]


# Each returns its faults as (seconds until the next, name, duration).
SCENARIOS = {
    "away-lost": drill("away-lost-drill"),
    "home-lost": drill("home-lost-drill"),
    "switchover": drill("site-switchover-drill"),
    "struck-switchover": struck_switchover,
    # The link returns while only the lost site has the last commits.
    "link-then-home": lambda _rng, ttl: [(4 * ttl, "link-cut", 5 * ttl), (5 * ttl, "home-off", 5 * ttl)],
    "takeover": drill("takeover-drill"),
    "wrong-takeover": drill("wrong-takeover-drill"),
}


def make_rounds(options):
    """Rounds until --time seconds have passed, and every scenario has come once. Only a standby site is taken over
    wrongly, so that nothing excuses a lost commit in the other modes."""
    rng, end = random.Random(f"plan {options.seed}"), time.monotonic() + options.time
    names = [name for name in options.scenarios if name != "wrong-takeover" or options.site_mode == "standby"]
    first = True
    while names:
        for name in rng.sample(names, len(names)):
            if not first and time.monotonic() > end:
                return
            steps = [Step(*fault, rng.getrandbits(32)) for fault in SCENARIOS[name](rng, options.ttl)]
            seconds = DRAWN_SECONDS if options.faults else 0
            yield steps + make_plan(rng.getrandbits(32), options.faults, seconds, options.ttl, options.lasts)
        first = False
