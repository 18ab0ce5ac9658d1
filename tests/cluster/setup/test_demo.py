"""`scripts/demo --once` shows the README's promise. test_manual.py runs the README's own lines."""

import re
import subprocess
import tempfile
from pathlib import Path

from lab.cluster import ROOT


def test_once_finds_every_acknowledged_row():
    with tempfile.TemporaryDirectory() as parent:
        Path(parent).chmod(0o755)
        demo = Path(parent, "demo")
        result = subprocess.run([Path(ROOT, "scripts/demo"), "--once", "--dir", demo], stdin=subprocess.DEVNULL,
                                text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=900)
        assert result.returncode == 0 and not demo.exists(), result.stdout
    found, acknowledged = re.search(r"Writes paused for [\d.]+ s, and (\d+) of (\d+) ack", result.stdout).groups()
    assert found == acknowledged and int(found) >= 40
