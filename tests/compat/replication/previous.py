"""Builds the broker of an earlier release from the Git history."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from driver.broker import ROOT

COMMITS = {
    "0.2.0": "a8649cc",
    "0.3.0": "b7c00b5",
    "0.4.0": "1c41743",
    "0.5.0": "b1561e0",
    "0.6.0": "9db3cb9b",
    "0.7.0": "7b5815ba",
}
LATEST = "0.7.0"
PROGRAMS = ROOT / "target" / "releases"


def build(release: str) -> Path:
    """Returns a debug build with the release's own dependencies, which is kept for later runs."""
    program = PROGRAMS / f"ringlog-{release}"
    if program.exists():
        return program
    PROGRAMS.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "archive", COMMITS[release]], cwd=ROOT)
    environment = os.environ | {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false"}
    with tempfile.TemporaryDirectory(dir=PROGRAMS) as source:
        subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
        command = ["cargo", "build", "--locked", "-p", "ringlog", "--target-dir", "target"]
        subprocess.run(command, cwd=source, env=environment, check=True)
        shutil.move(Path(source) / "target" / "debug" / "ringlog", program)
    return program
