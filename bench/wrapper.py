"""Runs `bench compare` for the compare-* scripts."""

import argparse
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

MODES = ["power-safe", "kill-safe"]
STRICT_SECONDS_MIN = 3


def in_mode(workload: str, mode: str) -> str:
    return workload if mode == "kill-safe" else f"{workload}-power-safe"


def broker(command: Sequence[str], script: Path) -> str:
    """Returns a value for --ringlog, which takes only -o. Other options go into `script`."""
    program, *options = command
    if set(options[::2]) <= {"-o"}:
        return " ".join(command)
    # bench runs the broker in another directory.
    program, *options = (str(Path(it).absolute()) if Path(it).is_file() else it for it in command)
    script.write_text(f'#!/bin/sh\nexec {shlex.quote(program)} "$@" {shlex.join(options)}\n')
    script.chmod(0o700)
    return str(script)


def compare(
    args: argparse.Namespace, ringlogs: Sequence[Sequence[str]], seconds: float, *options: str
) -> None:
    """Compares these Ringlog commands and --kafka-jars. Runs that are long enough are strict."""
    command = [args.bench, "compare", f"--dir={args.dir}", f"--rounds={args.rounds}", *options]
    command += [f"--seconds={seconds}", *(["--strict"] if seconds >= STRICT_SECONDS_MIN else [])]
    command += [f"--kafka-jars={args.kafka_jars}"] if args.kafka_jars else []
    with tempfile.TemporaryDirectory() as scripts:
        brokers = [broker(each, Path(scripts, str(n))) for n, each in enumerate(ringlogs)]
        command += [f"--ringlog={each}" for each in brokers] or ["--no-ringlog"]
        print(shlex.join(command), file=sys.stderr)
        try:
            process = subprocess.Popen(command)
        except OSError as error:
            sys.exit(f"cannot run bench: {error}; name it with --bench")
        # bench stops the brokers. It gets Ctrl-C from the terminal.
        signal.signal(signal.SIGINT, lambda *_: None)
        signal.signal(signal.SIGTERM, lambda *_: process.terminate())
        if process.wait():
            sys.exit(1)
