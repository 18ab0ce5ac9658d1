"""For --commit: a Git worktree of one commit. Work in the clone does not reach it."""

import fcntl
import os
from pathlib import Path
from typing import NoReturn

from .layer import ROOT, git

TREES = ROOT / "build-commits"
NAME_LENGTH = 12


class TreeError(Exception):
    pass


def resolve(name: str) -> str:
    commit = git("rev-parse", "--verify", "--end-of-options", f"{name}^{{commit}}")
    if commit is None:
        raise TreeError(f"Git knows no commit '{name}' in {ROOT}")
    return commit.strip()


def lock(tree: Path) -> None:
    """Two runs would share their builds and logs. The lock lasts until this process ends, also across exec."""
    TREES.mkdir(exist_ok=True)
    descriptor = os.open(tree.with_suffix(".lock"), os.O_WRONLY | os.O_CREAT, 0o644)
    os.set_inheritable(descriptor, True)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise TreeError(f"another run is using {tree}") from None


def check_out(commit: str, tree: Path) -> None:
    # --force, because Git still lists a tree whose directory was deleted.
    if not tree.exists() and git("worktree", "add", "--force", "--detach", str(tree), commit) is None:
        raise TreeError(f"`git worktree add --detach {tree} {commit}` has failed")
    if git("rev-parse", "HEAD", root=tree) != f"{commit}\n" or git("status", "--porcelain", root=tree) != "":
        raise TreeError(f"{tree} differs from its commit; undo the changes there, or delete it")


def run(name: str, arguments: list[str]) -> NoReturn:
    """Becomes that commit's own scripts/test, which may know other layers than this one."""
    if "PGQUORUM_BINARY" in os.environ:
        raise TreeError("--commit tests the program of that commit; unset PGQUORUM_BINARY")
    commit = resolve(name)
    tree = TREES / commit[:NAME_LENGTH]
    lock(tree)
    check_out(commit, tree)
    print(f"==== in {tree}")
    os.execv(tree / "scripts/test", ["scripts/test", *arguments])
