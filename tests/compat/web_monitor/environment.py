"""Installs the Python packages that the monitor's tests need, and restarts a script with them."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
VENV = ROOT / "target" / "monitor-tests"
PINNED = (ROOT / "tests" / "compat" / "requirements.txt").read_text().split()
CLIENTS = [each for each in PINNED if each.startswith(("confluent-kafka=", "kafka-python="))]
PACKAGES = [*CLIENTS, "playwright==1.66.1"]


def enter() -> None:
    python, stamp = VENV / "bin" / "python", VENV / "packages.txt"
    if Path(sys.executable).absolute() == python:
        return
    if not stamp.exists() or stamp.read_text().split() != PACKAGES:
        subprocess.run([sys.executable, "-m", "venv", VENV], check=True)
        options = ["--quiet", "--disable-pip-version-check", "--only-binary", ":all:"]
        subprocess.run([python, "-m", "pip", "install", *options, *PACKAGES], check=True)
        stamp.write_text("\n".join(PACKAGES))
    os.execv(python, [python, *sys.argv])
