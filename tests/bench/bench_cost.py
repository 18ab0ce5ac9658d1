"""What a node costs: the rows `start`, `resources` and `requests` of the failover benchmark."""

import hashlib
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time

from bench_common import memory, progress, usual_cluster
from lab.cluster import BINARY
from lab.processes import wait_for


def start_time(options):
    """Seconds from three empty directories to two standbys streaming."""
    times = []
    for number in range(options.starts):
        with usual_cluster(ttl=options.ttl) as cluster:
            begun = time.monotonic()
            cluster.start()

            def all_stream():
                members = cluster.members(cluster.nodes[0]).values()
                return sorted(m["state"] for m in members) == ["running", "streaming", "streaming"]

            wait_for(all_stream, "all to stream", limit=120)
            times.append(round(time.monotonic() - begun, 2))
            cluster.wait_healthy()
        progress(f"start {number + 1}/{options.starts}: {times[-1]} s")
    return {"median_s": statistics.median(times), "max_s": max(times), "all_s": times}


def cpu_seconds(pid):
    total = 0
    for task in os.listdir(f"/proc/{pid}/task"):
        with open(f"/proc/{pid}/task/{task}/schedstat", encoding="ascii") as file:
            total += int(file.read().split()[0])
    return total / 1e9


def written(pid):
    with open(f"/proc/{pid}/io", encoding="ascii") as file:
        fields = dict(line.split(": ") for line in file.read().splitlines())
    return int(fields["write_bytes"])


def files(directory):
    """Size, time of change and content of every file."""
    found = {}
    for base, _, names in os.walk(directory):
        for name in names:
            path = os.path.join(base, name)
            status = os.lstat(path)
            digest = ""
            if os.path.isfile(path) and not os.path.islink(path):
                with open(path, "rb") as file:
                    digest = hashlib.sha256(file.read()).hexdigest()
            found[os.path.relpath(path, directory)] = (status.st_size, status.st_mtime_ns, digest)
    return found


def resources(cluster, options):
    cluster.wait_healthy()
    # A quiet moment first: checkpoint after the last promotion, slots, statistics.
    time.sleep(20)
    begun = {}
    for node in cluster.nodes:
        pids = {"agent": node.process.pid, "guard": node.guard()}
        begun[node.name] = {
            what: (pid, cpu_seconds(pid), written(pid)) for what, pid in pids.items() if pid is not None
        }
        begun[node.name]["files"] = files(node.raft)
    start = time.monotonic()
    cpu = {}
    wait = options.idle_minutes * 60
    first = min(60, wait)
    time.sleep(first)
    for node in cluster.nodes:
        used = sum(cpu_seconds(v[0]) - v[1] for k, v in begun[node.name].items() if k != "files")
        cpu[node.name] = used / (time.monotonic() - start) * 100
    time.sleep(max(0, wait - first))
    result = {}
    for node in cluster.nodes:
        before = begun[node.name].pop("files")
        after = files(node.raft)
        row = {
            "role": "primary" if node.status("/primary") == 200 else "standby",
            "idle_cpu_percent": round(cpu[node.name], 3),
            "written_bytes_all_files": sum(written(v[0]) - v[2] for v in begun[node.name].values()),
            "raft_files_changed": sorted(name for name in before | after if before.get(name) != after.get(name)),
            "raft_growth_bytes": sum(v[0] for v in after.values()) - sum(v[0] for v in before.values()),
        }
        for what, (pid, _, _) in begun[node.name].items():
            row[what] = memory(pid)
        row["pss"] = sum(row[what]["pss"] for what in begun[node.name])
        row["private"] = sum(row[what]["private"] for what in begun[node.name])
        result[node.name] = row
    return {"idle_minutes": options.idle_minutes, "nodes": result}


def requests(cluster):
    """GET /primary from 32 connections that stay open, by wrk."""
    if shutil.which("wrk") is None:
        return None
    url = f"http://127.0.0.1:{cluster.wait_healthy().rest_port}/primary"
    words = subprocess.run(
        ["wrk", "--threads", "1", "--connections", "32", "--duration", "10s", "--latency", url],
        capture_output=True, text=True, check=True,
    ).stdout
    value, unit = re.search(r"99%\s+([0-9.]+)(us|ms|s)\b", words).groups()
    return {
        "per_second": float(re.search(r"Requests/sec:\s+([0-9.]+)", words).group(1)),
        "p99_ms": float(value) * {"us": 0.001, "ms": 1, "s": 1000}[unit],
        "refused": int((re.search(r"Non-2xx or 3xx responses: (\d+)", words) or [0, 0])[1]),
    }


def binary_size():
    with tempfile.NamedTemporaryFile() as file:
        subprocess.run(["strip", "-o", file.name, BINARY], check=True)
        return os.path.getsize(file.name)


def print_costs(report):
    if "start" in report:
        start = report["start"]
        print(f"\nThree empty directories to all streaming: median {start['median_s']} s, max {start['max_s']} s")
    if "resources" in report:
        idle = report["resources"]["idle_minutes"]
        print(f"\nA node (agent and guard), idle for {idle} min:")
        for name, row in report["resources"]["nodes"].items():
            print(
                f"  {name} {row['role']:8} PSS {row['pss'] / 1e6:.1f} MB, private {row['private'] / 1e6:.1f} MB, "
                f"CPU {row['idle_cpu_percent']:.2f} %, written {row['written_bytes_all_files']} bytes in all, "
                f"Raft files changed: {', '.join(row['raft_files_changed']) or 'none'}"
            )
    if "requests" in report:
        found = report["requests"]
        print(
            "\nGET /primary: not measured, wrk is not installed (scripts/install-dependencies --tests)"
            if found is None
            else f"\nGET /primary, 32 connections: {found['per_second']:.0f} per second, "
            f"99 % within {found['p99_ms']:.2f} ms, {found['refused']} not 200"
        )
    print(f"\nBinary, stripped: {report['binary_bytes'] / 1e6:.2f} MB")
