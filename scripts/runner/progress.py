"""Says how long a run will take, and what it is doing."""

import contextlib
import os
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .layer import ROOT, Layer

INTERVAL_SECONDS = 45
# The gate is limited by processor time. These are its CPU seconds, with a warm cache and with a cold one.
BUILD_SECONDS = {"models": (30, 310), "sanitize": (45, 400), "released": (15, 160)}
LAYER_SECONDS = {"standalone": (80, 80), "harness": (50, 50), "unit": (290, 290), "scenarios": (800, 800),
                 "jepsen": (50, 50), "lint": (35, 300), "explorations": (175, 175), "simulation": (100, 100)}
USEFUL_CORES = 4  # with more, the scenarios wait for their timers
CACHED_FILES = 2000  # one build leaves more than half as many in ccache
LINTED_FILES = 500  # one whole lint records more

active: list[Layer] = []


def compiler_cache_is_warm() -> bool:
    try:
        lines = subprocess.run(["ccache", "--print-stats"], capture_output=True, text=True).stdout.splitlines()
    except FileNotFoundError:
        return False
    return any(line.startswith("files_in_cache\t") and int(line.split()[1]) >= CACHED_FILES for line in lines)


def linter_cache_is_warm() -> bool:
    records = Path(os.environ.get("PGQUORUM_CACHE", Path.home() / ".cache/pgquorum"), "lint")
    return len(list(records.glob("*"))) >= LINTED_FILES


def forecast(layers: list[Layer], builds: list[str], cores: int) -> str:
    """A line, or nothing if there is a layer whose time is not known."""
    if any(layer.name not in LAYER_SECONDS for layer in layers):
        return ""
    warm = {"compiler": compiler_cache_is_warm() or (ROOT / "build-sanitize").exists(),
            "linter": linter_cache_is_warm()}
    seconds = sum(BUILD_SECONDS[kind][not warm["compiler"]] for kind in builds)
    seconds += sum(LAYER_SECONDS[layer.name][not warm["linter"]] for layer in layers)
    minutes = max(1, round(seconds / min(cores, USEFUL_CORES) / 60))
    caches = ", ".join(f"the {tool}'s cache is {'warm' if is_warm else 'cold'}" for tool, is_warm in warm.items())
    load = os.getloadavg()[0]
    busy = f" This machine is busy (load {load:.0f}), so expect twice that or more." if load > cores else ""
    return f"==== about {minutes} min on {cores} idle cores, after any installation: {caches}.{busy}\n"


@contextlib.contextmanager
def running(layer: Layer) -> Iterator[None]:
    active.append(layer)
    try:
        yield
    finally:
        active.remove(layer)


def state_of(layer: Layer) -> str:
    """Its name, and the last line of its log."""
    with contextlib.suppress(OSError, IndexError), open(layer.log, "rb") as log:
        log.seek(max(0, layer.log.stat().st_size - 1000))
        return f"{layer.name} ({' '.join(log.read().decode(errors='replace').strip().splitlines()[-1].split())[:60]})"
    return layer.name


def begin() -> None:
    """Prints a line at each interval, until the program ends."""
    def report(started: float) -> None:
        while True:
            time.sleep(INTERVAL_SECONDS)
            minutes, seconds = divmod(int(time.monotonic() - started), 60)
            print(f".... {minutes} min {seconds} s: {', '.join(map(state_of, list(active))) or 'preparing'}\n", end="")

    threading.Thread(target=report, args=[time.monotonic()], daemon=True).start()
