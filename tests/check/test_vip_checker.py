import vip
from history import OK, Op


def history(*steps):
    """A sample every 0.1 s; a step is (how many, holders, unattended)."""
    results = [{"holders": list(holders), "unattended": list(idle)} for n, holders, idle in steps for _ in range(n)]
    return [Op(0, "holders", None, i / 10, i / 10 + 0.001, OK, result) for i, result in enumerate(results)]


def test_a_move_is_fine():
    assert not vip.violations(history((3, "a", ""), (2, "", ""), (3, "b", "")), 3)


def test_one_sample_with_two_attended_holders_is_found():
    assert len(vip.violations(history((3, "a", ""), (1, "ab", ""), (3, "b", "")), 3)) == 1


def test_a_frozen_host_may_keep_it_only_for_the_stated_overlap():
    assert not vip.violations(history((5, "ab", "a"), (1, "b", ""), (5, "bc", "b")), 3)
    assert len(vip.violations(history((7, "ab", "a")), 3)) == 1
    assert not vip.violations(history((7, "ab", "a")), 1)
    assert len(vip.violations(history((17, "ab", "a")), 1)) == 1
