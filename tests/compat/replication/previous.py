"""Builds the broker of the previous release from the Git history."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from driver.broker import ROOT

COMMIT = "a8649cc"
VERSION = "0.2.0"
NAME = f"ringlog-{COMMIT}"
TARGET = ROOT / "target"


def export(commit: str, destination: Path, *paths: str) -> None:
    archive = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", destination], input=archive, check=True)


def build() -> Path:
    """Returns a debug build, which is kept for later runs.

    The release's `src/` is compiled in the current workspace, and as an example, so that it reuses
    the dependencies that `cargo test --workspace` has built.
    """
    program = TARGET / "debug" / "examples" / NAME
    if program.exists():
        return program
    source = TARGET / f"source-{COMMIT}"
    shutil.rmtree(source, ignore_errors=True)
    source.mkdir(parents=True)
    export("HEAD", source, ":!src", ":!build.rs")
    export(COMMIT, source, "src")
    shutil.copy(source / "src" / "main.rs", source / "examples" / f"{NAME}.rs")
    # With another version, the library's artifacts do not replace those of the current one.
    manifest = source / "Cargo.toml"
    text = re.sub(r'(?m)^version = ".*"$', f'version = "{VERSION}"', manifest.read_text(), count=1)
    manifest.write_text(text)
    options = ["--manifest-path", manifest, "--target-dir", TARGET, "--example", NAME]
    subprocess.run(
        ["cargo", "build", "--workspace", *options],
        cwd=ROOT, env=os.environ | {"CARGO_INCREMENTAL": "0"}, check=True,
    )
    shutil.rmtree(source)
    return program
