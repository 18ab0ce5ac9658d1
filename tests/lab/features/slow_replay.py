"""A standby whose disk is slow to read WAL."""

import contextlib
import os
import subprocess
import threading


@contextlib.contextmanager
def slow_replay(host, microseconds):
    """Delays the reads of each startup process that this host runs."""
    stopping = threading.Event()

    def attach(pid):
        return subprocess.Popen(["strace", "-qq", "-o", os.devnull, "-p", str(pid), "--trace=pread64",
                                 f"--inject=pread64:delay_enter={microseconds}"])

    def follow():
        while not stopping.wait(0.2):
            if tracers[-1].poll() is not None:
                tracers.extend(map(attach, host.backends(" startup")))

    (first,) = host.backends(" startup")
    tracers, thread = [attach(first)], threading.Thread(target=follow, daemon=True)
    with contextlib.suppress(subprocess.TimeoutExpired):
        raise RuntimeError(f"strace has ended with {tracers[0].wait(0.3)}")
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
        for tracer in tracers:
            tracer.kill()
            tracer.wait()
