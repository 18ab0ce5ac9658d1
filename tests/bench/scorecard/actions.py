"""What an event does to the cluster: planned work and faults."""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor

from lab import processes

# ---- planned work: each returns the result of its last command ----


def switchover(primary, _slow):
    return primary.cluster.cli("switchover", "--force", node=primary, check=False)


def switchover_to_slow(primary, slow):
    return primary.cluster.cli("switchover", "--force", "--candidate", slow.name, node=primary, check=False)


def restart_agent(host):
    """Only root may inspect an agent that has the capabilities for a virtual IP."""
    words = [*host.machine.enter, host.binary, "-c", host.config_path, "restart-agent", "--supervised"]
    with ThreadPoolExecutor() as pool:
        command = pool.submit(processes.run, words, check=False, as_root=True, cwd="/")
        processes.wait_for(lambda: command.done() or not host.running(), "the end of the agent or of the command")
        if not host.running():
            host.start()  # as systemd does
        return command.result()


def upgrade(primary, _slow):
    """What the package's script does, on each host in turn. The program stays the same."""
    for host in sorted(primary.cluster.nodes, key=lambda host: host is not primary):
        result = restart_agent(host)
        if result.returncode:
            break
    return result


def restart(primary, _slow):
    return primary.cluster.cli("restart", "--rolling", "--force", node=primary, check=False, limit=300)


WORK = {"switchover": switchover, "switchover-to-slow": switchover_to_slow, "upgrade": upgrade, "restart": restart}

# ---- faults: each returns the function that brings the host back, or None if it needs none ----


def wait_gone(pids):
    processes.wait_for(lambda: not any(map(processes.alive, pids)), "the end of the backends")


def crash(host):
    """A witness has only its agent. After planned work, a server may be just starting."""
    if host.verb == "witness":
        crash_agent(host)
    else:
        os.kill(processes.wait_for(host.postmaster, f"a postmaster on {host}"), signal.SIGKILL)


def kill_backend(host):
    """As the kernel does when memory is short. Returns when no backend is left to acknowledge a commit."""
    backends = host.backends("postgres: ")
    with contextlib.closing(host.connect()) as connection:
        os.kill(connection.get_backend_pid(), signal.SIGKILL)
    wait_gone(backends)


def crash_agent(host):
    host.kill_agent()
    host.start()  # as systemd does


def lose_agent(host):
    host.kill_agent()
    return host.start


def stop_agent(host):
    host.stop()
    return host.start


def freeze(host):
    frozen = host.freeze_all()
    return lambda: processes.thaw(frozen)


def cut_power(host):
    host.lose_power()
    return host.boot_again


def partition(host):
    """From the other members. The application and the bucket still reach it."""
    host.cluster.isolate(host)
    return lambda: host.cluster.network.heal(host)


FAULTS = {"crash": crash, "power-cut": cut_power, "partition": partition, "backend-crash": kill_backend,
          "agent-crash": crash_agent, "agent-lost": lose_agent, "agent-stop": stop_agent, "freeze": freeze}
