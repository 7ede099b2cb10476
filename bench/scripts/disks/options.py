"""The options of bench/disks, and the cases that they select."""

import argparse
import itertools
import math
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path

from scripts.disks.outcomes import Case
from scripts.disks.rows import (
    DRIVES,
    FOREIGN_ROWS,
    LOADS,
    MODES,
    REFERENCE_RELEASE,
    ROWS,
    ForeignLoad,
    drive_targets,
)
from scripts.emulated.disk import MKFS

SLOW_FACTOR_MAX = 1000
# The value of --reference without a directory.
FROM_HISTORY = object()


def row_names(args: argparse.Namespace, file_system: str, disk: str) -> Collection[str]:
    if args.drive_targets:
        return [it for it in args.rows or ROWS if modes(args, file_system, disk, it)]
    return args.rows or [name for name, row in ROWS.items() if disk in row.targets] or LOADS


def modes(args: argparse.Namespace, file_system: str, disk: str, row: str) -> list[str | None]:
    """Returns each `Case.mode` in which Ringlog runs the row."""
    return [
        None if it == ROWS[row].mode else it
        for it in args.mode or [ROWS[row].mode]
        if not args.drive_targets or (file_system, disk, row) in drive_targets(it)
    ]


def cases(args: argparse.Namespace) -> Iterator[Case]:
    """Lists the runs. Each follows those on which its target or its ratios depend."""
    builds = ["reference", "ringlog"] if args.reference else ["ringlog"]
    kafkas = ["kafka"] * args.kafka + ["kafka-flush"] * args.kafka_flush
    journals = sorted(args.journal, key=lambda it: it == "second")
    rounds = range(1, args.rounds + 1)
    for file_system, number, disk in itertools.product(args.file_systems, rounds, args.disks):
        for name in row_names(args, file_system, disk):
            setups = modes(args, file_system, disk, name), args.shards, journals, builds
            for mode, shards, journal, build in itertools.product(*setups):
                yield Case(file_system, disk, name, build, shards, journal, number, mode)
            if ROWS[name].runs_on_kafka:
                yield from (Case(file_system, disk, name, it, round=number) for it in kafkas)


def names_from(choices: Collection[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        if not set(text.split(",")) <= set(choices):
            raise argparse.ArgumentTypeError(f"choose from {', '.join(choices)}")
        return list(dict.fromkeys(text.split(",")))

    return names


def counts(text: str) -> list[int]:
    return list(dict.fromkeys(map(int, text.split(","))))


def new_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    add = parser.add_argument
    own_rows = ", ".join(it for it in ROWS if it not in FOREIGN_ROWS)
    add(
        "--rows", type=names_from(ROWS),
        help=f"{own_rows}, and java or rdkafka with [-keyed][-idempotent][-half]; "
        "default: those with a target on the disk, or else the first five",
    )
    for option, choices, default in (
        ("--disks", list(DRIVES), "gp3,nvme"),
        ("--file-systems", list(MKFS), "xfs,ext4"),
        ("--journal", ["same", "second"], "same,second"),
    ):
        text = f"{', '.join(choices)}; default: {default}"
        add(option, type=names_from(choices), default=default, help=text)
    add("--shards", type=counts, default="2,8", help="of each node; default: 2,8")
    add("--mode", type=names_from(MODES), help=f"{', '.join(MODES)}; default: the row's")
    add("-o", action="append", default=[], metavar="KEY=VALUE", help="a setting of Ringlog")
    add(
        "--drive-targets", action="store_true",
        help="run and judge the second set of targets, on all drives; the lists above narrow it",
    )
    add(
        "--reference", nargs="?", type=Path, const=FROM_HISTORY, metavar="DIRECTORY",
        help="alternate with the ringlog in that directory, and report the ratios; "
        f"without a directory, build release {REFERENCE_RELEASE} from the Git history and keep it",
    )
    add(
        "--slow", type=float, metavar="FACTOR",
        help="run the disks and the programs this much slower; default: 1, or by the fast drive",
    )
    add("--kafka", action="store_true", help="alternate with Kafka, which needs Java and Maven")
    add("--kafka-flush", action="store_true", help="alternate with Kafka at flush.messages=1")
    add("--rounds", type=int, default=1, help="runs of each combination; default: 1")
    add("--kafka-warmup-seconds", type=float, default=20, help="for its compiler; default: 20")
    add("--warmup-seconds", type=float, help="of each run; default: 5, or by the fast drive")
    add("--seconds", type=float, help="measured in each run; default: 8, or by the fast drive")
    add(
        "--real-seconds", action="store_true",
        help="--warmup-seconds and --seconds are in real time, also where the clock is slow",
    )
    add("--disk-gib", type=int, help="the size of each disk; default: 6, or 256 for a fast drive")
    add("--json", type=Path, metavar="FILE", help="also write the results there")
    add("--tiny", action="store_true", help="only check that the benchmark runs; judge nothing")
    return parser


def check_case(parser: argparse.ArgumentParser, args: argparse.Namespace, case: Case) -> None:
    drive, row = DRIVES[case.disk], ROWS[case.row]
    is_slow = (args.slow or drive.slow_factor) != 1
    if isinstance(row.load, ForeignLoad) and is_slow:
        parser.error(f"{case.row} cannot run in slow time; omit it, or pass --slow 1")
    if row.node_count > 1 and drive.is_fast:
        parser.error(f"{case.row} reads records, which {case.disk} does not keep; omit one of them")


def parse_arguments(words: Sequence[str], description: str | None = None) -> argparse.Namespace:
    parser = new_parser(description)
    given = parser.parse_args(words)
    if given.tiny:
        parser.set_defaults(
            rows="keyed", disks="gp3", file_systems="xfs", journal="same", shards="2",
            kafka_warmup_seconds=1, warmup_seconds=0.25, seconds=1,
        )
    if given.drive_targets:
        parser.set_defaults(
            rows=None, disks=",".join(DRIVES), file_systems=",".join(MKFS), journal="same"
        )
    args = parser.parse_args(words)
    sizes = (args.seconds, args.kafka_warmup_seconds, args.disk_gib, args.rounds, *args.shards)
    if not all(it is None or 0 < it < math.inf for it in sizes):
        parser.error("times, --disk-gib, --rounds and --shards must be positive")
    if (args.warmup_seconds or 0) < 0:
        parser.error("--warmup-seconds must not be negative")
    if args.slow is not None and not 1 <= args.slow <= SLOW_FACTOR_MAX:
        parser.error(f"--slow takes a factor from 1 to {SLOW_FACTOR_MAX}")
    if not all("=" in it for it in args.o):
        parser.error("-o takes KEY=VALUE")
    if isinstance(args.reference, Path) and not (args.reference / "ringlog").is_file():
        parser.error(f"--reference: {args.reference} has no program named ringlog")
    if not any(cases(args)):
        parser.error("--drive-targets has no target for these rows, disks and file systems")
    for case in cases(args):
        check_case(parser, args, case)
    return args
