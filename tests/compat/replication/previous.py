"""Builds the broker of an earlier release from the Git history.

`python3 -m replication.previous RELEASE PROFILE` prints the program's path.
"""

import os
import shutil
import subprocess
import sys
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
    "0.8.0": "c62e7891",
}
LATEST = "0.8.0"
PROGRAMS = ROOT / "target" / "releases"


def build(release: str, profile: str = "dev") -> Path:
    """Returns a build with the release's own dependencies, which is kept for later runs."""
    is_debug = profile == "dev"
    program = PROGRAMS / (f"ringlog-{release}" if is_debug else f"ringlog-{release}-{profile}")
    if program.exists():
        return program
    PROGRAMS.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "archive", COMMITS[release]], cwd=ROOT)
    # These save space, but would change the speed of an optimised build.
    smaller = {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false"}
    environment = os.environ | (smaller if is_debug else {})
    with tempfile.TemporaryDirectory(dir=PROGRAMS) as source:
        subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
        command = ["cargo", "build", "--locked", "-p", "ringlog", "--target-dir", "target"]
        subprocess.run([*command, "--profile", profile], cwd=source, env=environment, check=True)
        output = Path(source) / "target" / ("debug" if is_debug else profile)
        shutil.move(output / "ringlog", program)
    return program


if __name__ == "__main__":
    print(build(*sys.argv[1:]))
