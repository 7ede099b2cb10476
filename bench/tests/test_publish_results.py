#!/usr/bin/env python3
"""Tests that bench/regenerate-results measures what bench/publish-results needs, and the pages.

All figures here are made up.
"""

import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

BENCH = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(BENCH))
from scripts.disks import options as disks_options  # noqa: E402
from scripts.disks import rows as disks_rows  # noqa: E402
from scripts.results import chart as results_chart  # noqa: E402
from scripts.results import disks, drives, headlines, slow_node  # noqa: E402

script = SimpleNamespace(**runpy.run_path(str(BENCH / "publish-results")))
HEADLINES = [
    ("replay/kill-safe", "mb_per_s"),
    ("replay/kill-safe", "cpu_ms_per_mb"),
    ("replay/power-safe", "mb_per_s"),
    ("replay/power-safe", "cpu_ms_per_mb"),
    ("librdkafka-backlog", "first_read_cpu_ms_per_mb"),
]
SVG = "{http://www.w3.org/2000/svg}"


def part(name, disk_rate):
    host = {"cpu_model": "a", "core_count": 2, "kernel": "6.1-a-2", "build_profile": "release"}
    return {
        "host": host | {"file_system": "xfs on /dev/a"},
        "brokers": [{"name": "Kafka", "description": "Kafka 4, Java"}],
        "workloads": [{"name": name, "seconds": 20}],
        "invalid": [],
        "exclusions": [f"{name} on Kafka: steal time"],
        "warnings": [],
        "disk_mb_per_s": {"power-safe": [disk_rate]},
        "disk_overwrite_mb_per_s": {},
    }


def merged(steady):
    with tempfile.TemporaryDirectory() as scratch:
        parts = [steady, part("queue", 300), *[part("defaults", 500)] * 2]
        for name, contents in zip(script.DISK_PARTS, parts, strict=True):
            Path(scratch, f"{name}.json").write_text(json.dumps(contents))
        return script.merged(Path(scratch), script.DISK_PARTS)


def rows(ratio, count=3):
    return [
        {
            "workload": name,
            "figure": figure,
            "label": figure,
            "values": {"Ringlog": {"median": 100 * ratio}, "Kafka": {"median": 100}},
            "ratios": {"Ringlog": {"median": ratio, "min": 0.1, "max": 9, "count": count}},
        }
        for name, figure in HEADLINES
    ]


def measured(summary):
    figures = {}
    for name, figure in HEADLINES:
        figures.setdefault(name, []).append(figure)
    workloads = [
        {"name": name, "figures": own, "seconds": 3, "reports": {"Kafka": []}}
        for name, own in figures.items()
    ]
    result = merged(part("defaults", 400)) | {"summary": summary, "workloads": workloads}
    script.drop_incomplete_rows(result)
    return result


def outcome(case, share, p99_ms=1, keeps_up=True):
    drive = disks_rows.DRIVES[case["disk"]]
    figures = {
        "share": share, "mb_per_s": share * drive.limits.bytes_per_second / 1e6, "p50_ms": 1,
        "p99_ms": p99_ms, "keeps_up": keeps_up, "invalid": [], "slow_factor": drive.slow_factor,
    }
    return {"case": case, "figures": figures, "error": None, "is_met": None}


def runs(**by_broker):
    """Returns the same rounds for every load. A round is its share, its latency and keeps_up."""
    fields = {
        "kill_safe": {"broker": "ringlog", "mode": "kill-safe"},
        "kafka": {"broker": "kafka", "shards": None, "journal": None},
        "ringlog": {"broker": "ringlog"},
        "kafka_flush": {"broker": "kafka-flush", "shards": None, "journal": None},
    }
    return [
        outcome(load._asdict() | {"round": number, "mode": None} | own, *values)
        for load in [*disks.DRIVE_LOADS, *disks.VOLUME_LOADS.values(), *disks.FIXED_LOADS.values()]
        for broker, own in fields.items()
        for number, values in enumerate(by_broker.get(broker, [(0.96, 1)]), 1)
    ]


def usual_runs():
    return runs(ringlog=[(0.8, 8)], kafka=[(1, 2)], kafka_flush=[(0.16, 5)])


def slow_outcomes():
    """In each outcome, the last client fares worst."""

    def clients(wait_s, after_ms):
        return {
            name: {
                "healthy": {"p99_ms": 10},
                "longest_latency_s": wait_s * number / 4,
                "after": {"p99_ms": after_ms * number / 4},
            }
            for number, name in enumerate(["librdkafka", "java", "transactional", "group"], 1)
        }

    by_broker = {
        "ringlog": clients(1.5, 12), "ringlog-kill-safe": clients(0.5, 8),
        "kafka": clients(0.1, 10), "kafka-flush": clients(20, 2000),
    }
    return [
        {"row": slow_node.ROW, "broker": broker, "clients": own, "losses": [], "error": None}
        for broker, own in by_broker.items()
    ]


def measurements(summary, emulated=None):
    result, clients = measured(summary), slow_node.clients_of(slow_outcomes())
    return script.Measurements(result, result, emulated or usual_runs(), clients)


def lead(summary, emulated=None):
    return script.headlines_text(measurements(summary, emulated))


def imitate(program, words):
    """Stands in for bench/disks or bench/slow-node. Fails on the drive in FAILING_DISK."""
    if program == "slow-node":
        asked = [it for it in slow_outcomes() if it["broker"] in words]
        Path(words[words.index("--json") + 1]).write_text(json.dumps(asked))
        return 0
    args = disks_options.parse_arguments(words)
    args.json.write_text(json.dumps([outcome(asdict(it), 0.5) for it in disks_options.cases(args)]))
    return 2 if os.environ["FAILING_DISK"] in args.disks else 1


class Parts(unittest.TestCase):
    def test_a_short_run_does_not_replace_the_steady_one(self):
        names = [it["name"] for it in merged(part("defaults", 400))["workloads"]]
        self.assertEqual(names, ["steady-defaults", "queue", "defaults"])

    def test_the_kernel_is_published_without_its_suffix(self):
        self.assertEqual(merged(part("defaults", 400))["host"]["kernel"], "6.1")

    def test_different_builds_are_an_error(self):
        steady = part("defaults", 400)
        steady["host"]["build_profile"] = "quick"
        self.assertRaisesRegex(ValueError, "build_profile", merged, steady)

    def test_exclusions_name_the_published_workload(self):
        names = [it.split()[0] for it in merged(part("defaults", 400))["exclusions"]]
        self.assertEqual(names, ["steady-defaults", "queue", "defaults"])

    def test_every_left_out_round_is_listed_and_repeats_are_only_named(self):
        left_out = "b on Kafka: steal time, so round 2 is left out"
        repeats = [f"a on {it}: steal time, so a round was repeated" for it in ["Kafka", "Ringlog"]]
        text = script.exclusions_text([*repeats, left_out])
        self.assertEqual(text, f"- {left_out}\n\nRounds were repeated for a.")


class Headlines(unittest.TestCase):
    def test_the_disk_rate_spans_all_parts(self):
        self.assertIn("300 to 500 MB/s", script.disk_method(measured(rows(2))))

    def test_a_figure_of_one_broker_is_dropped_and_listed(self):
        summary = rows(2)
        del summary[0]["values"]["Kafka"], summary[0]["ratios"]["Ringlog"]
        result = measured(summary)
        self.assertNotIn("mb_per_s", result["workloads"][0]["figures"])
        self.assertIn("replay/kill-safe: mb_per_s has no ratio", result["exclusions"][-1])

    def test_a_headline_without_a_valid_round_is_an_error(self):
        self.assertRaisesRegex(ValueError, "librdkafka-backlog", lead, rows(2)[:-1])

    def test_the_table_pairs_equal_guarantees_and_states_losses_and_wins(self):
        summary = rows(2)
        summary[2]["values"]["Kafka"]["median"] = 7
        text = lead(summary)
        titles = "| Ringlog, kill-safe | Kafka, no flush | Ringlog, power-safe | Kafka, flush |"
        self.assertIn(titles, text)
        self.assertIn("prepared requests (MB/s) | 200 | 100 | 200 | 7.00 |", text)
        self.assertIn("keyed, eight producers (MB/s) | 120 | 125 | 100 | 20.0 |", text)
        self.assertIn("first read (ms/MB) | 200 | 100 | – | – |", text)
        self.assertIn("bandwidth (ms) | 1.00 | 2.00 | 8.00 | – |", text)

    def test_the_table_has_the_worst_load_of_each_pair_and_of_the_defaults(self):
        mixed = runs(ringlog=[(1,)], kafka=[(0.5,)], kafka_flush=[(0.1,)])
        for disk, broker, factor in [
            ("desktop-nvme", "ringlog-kill-safe", 0.01), ("raid", "kafka-flush", 20),
            ("sata", "kafka", 20),
        ]:
            disks.rounds(mixed, disks.Load(disk, "bulk-4"), broker)[0]["mb_per_s"] *= factor
        titles = re.findall(r"(?m)^\| (.*): bulk, four producers", lead(rows(2), mixed))
        self.assertEqual(titles, ["Desktop NVMe", "Hard-disk RAID", "SATA SSD"])

    def test_the_table_has_no_latency_of_a_broker_that_fell_behind(self):
        behind = runs(ringlog=[(0.1, 1, False)], kafka=[(0.5, 2)], kafka_flush=[(0.1,)])
        self.assertIn("| 2.00 | Reaches only 12.5 MB/s | – |", lead(rows(2), behind))

    def test_the_table_has_the_worst_client_of_each_broker_beside_a_slow_node(self):
        self.assertIn("slow (s) | 0.50 | 0.10 | 1.50 | 20.0 |", lead(rows(2)))


class Pages(unittest.TestCase):
    def test_the_readme_gets_a_table_and_the_chart_and_keeps_its_prose(self):
        old = script.README.read_text()
        new = script.front_page(old, measurements(rows(2)))
        before, generated, after = re.split(r"<!-- headlines: \w+ -->", new)
        self.assertEqual([before, after], re.split(r"<!-- headlines: \w+ -->", old)[::2])
        self.assertRegex(generated, r"\A\n\n(\|.*\n)+\n!\[.*\]\(bench/drives.svg\)\n\n\Z")
        self.assertRegex(generated, "Bar chart.*Ringlog, power-safe 80 to 80%")
        self.assertEqual(script.front_page(new, measurements(rows(2))), new)

    def test_a_generated_section_replaces_a_separate_measurement(self):
        page = f"### B\n{script.KEPT_HEADING}\nKept.\n### A\nOld.\n### A and B\nKept.\n"
        expected = f"{script.KEPT_HEADING}\nKept.\n### A and B\nKept.\n"
        self.assertEqual(script.kept_text(page, "### A\nNew.\n"), expected)

    def test_a_failed_lossy_or_missing_run_beside_a_slow_node_is_an_error(self):
        first, *rest = slow_outcomes()
        for pattern, outcomes in {
            "no quorum": [first | {"error": "no quorum"}, *rest],
            "3 lost": [first | {"losses": ["3 lost"]}, *rest],
            "not measured on ringlog": rest,
        }.items():
            self.assertRaisesRegex(ValueError, pattern, slow_node.clients_of, outcomes)

    def test_a_client_that_a_slow_node_stalls_until_the_end_is_stated(self):
        outcomes = slow_outcomes()
        own = outcomes[0]["clients"]
        own["group"]["after"] = None
        clients = slow_node.clients_of(outcomes)
        row = "| Ringlog, power-safe | 10.0 | 1.50 | 9.00 (1 of 4 clients stalled) |"
        self.assertIn(row, slow_node.table(clients))
        self.assertIn("1.50 (1 of 4 clients stalled)", headlines.slow_node_row(clients))
        for figures in own.values():
            figures["after"] = None
        self.assertRaisesRegex(ValueError, "stalled all clients", slow_node.clients_of, outcomes)


class Chart(unittest.TestCase):
    def setUp(self):
        self.root = ElementTree.fromstring(results_chart.svg(drives.chart(usual_runs())))

    def test_every_drive_has_a_bar_as_long_as_its_share_for_each_load_and_broker(self):
        for series, share in enumerate([0.96, 1, 0.8, 0.16]):
            _legend, *bars = self.root.findall(f"{SVG}rect[@class='bar-{series}']")
            widths = [round(float(it.get("width")) / results_chart.SCALE_WIDTH, 2) for it in bars]
            self.assertEqual(widths, [share] * 2 * len(disks_rows.DRIVES))

    def test_it_has_a_title_and_a_description(self):
        self.assertIn("bandwidth", self.root.findtext(f"{SVG}title"))
        self.assertIn("Kafka, flush 16 to 16%", self.root.findtext(f"{SVG}desc"))

    def test_only_drives_in_slow_time_are_marked(self):
        texts = [it.text for it in self.root.iter(f"{SVG}text")]
        self.assertIn("SATA SSD †", texts)
        self.assertIn("Cloud volume", texts)
        table = disks.drive_table(usual_runs())
        self.assertIn("| SATA SSD †: `keyed-8`", table)
        self.assertIn("| Cloud volume: `keyed-8`", table)


class Regeneration(unittest.TestCase):
    """Runs the parts on emulated disks in a copy, with stand-ins for the programs."""

    PARTS = "emulated latency other-disks server-nvme desktop-nvme sata raid cluster variants"

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ["bench", "bin"]:
            (self.root / name).mkdir()
        for name in ["regenerate-results", "RESULTS.md"]:
            shutil.copy(BENCH / name, self.root / "bench")
        stand_ins = dict.fromkeys(["bin/ringlog", "bin/bench", "bin/jq", "bin/kcat", "bin/git"], "")
        for name in ["disks", "slow-node"]:
            command = f"'{sys.executable}' '{Path(__file__).resolve()}' --imitate {name}"
            stand_ins[f"bench/{name}"] = f'exec {command} "$@"'
        for name, line in stand_ins.items():
            (self.root / name).write_text(f"#!/bin/sh\n{line}\n")
            (self.root / name).chmod(0o755)

    def regenerate(self, parts, failing_disk=""):
        environment = {
            "PATH": f"{self.root}/bin:{os.environ['PATH']}", "BINARIES": "bin", "MEMORY_DIR": ".",
            "PARTS": parts, "FAILING_DISK": failing_disk,
        }
        program = self.root / "bench/regenerate-results"
        return subprocess.run([program], env=environment, capture_output=True, text=True).stderr

    def test_the_parts_measure_each_published_case_once(self):
        self.regenerate(f"{self.PARTS} checkpoints slow-node")
        work = self.root / "target/results"
        emulated = disks.load(work)
        self.assertEqual(len({json.dumps(it["case"]) for it in emulated}), len(emulated))
        result = measured(rows(2))
        text = script.emulated_text(
            script.Measurements(result, result, emulated, slow_node.load(work))
        )
        self.assertIn("| `keyed` | 0.50 | See above | 0.50 | 0.50 |", text)
        self.assertIn("| Kafka, flush | 10.0 | 20.0 | 2,000 |", text)

    def test_a_failed_part_neither_ends_the_run_nor_counts_as_measured(self):
        log = self.regenerate("other-disks sata", failing_disk="gp3")
        self.assertRegex(log, "other-disks: failed.*\nsata: measured")
        log = self.regenerate("raid")
        self.assertIn("sata: already measured", log)
        self.assertRegex(log, "nothing is published .* other-disks")


class EmulatedDisks(unittest.TestCase):
    def test_a_ratio_divides_runs_of_the_same_round(self):
        ours, theirs = ([(it / 125,) for it in rates] for rates in [(10, 20, 90), (40, 10, 30)])
        found = runs(kill_safe=ours, kafka=theirs, ringlog=theirs, kafka_flush=theirs)
        text = disks.rate_table(found, disks.VOLUME_LOADS)
        self.assertIn("| Keyed | 20.0 | 30.0 | 2.00 (0.25–3.00) | 30.0 | 30.0 | 1.00 (1.00–", text)

    def test_a_loss_is_bold_and_one_run_has_no_range(self):
        text = disks.drive_table(usual_runs())
        self.assertIn("| 120 | 125 | **0.96** | 100 | 20.0 | 5.00 | **0.80** |", text)

    def test_a_broker_that_does_not_keep_up_has_no_latency(self):
        self.assertIn("| p99 | 1.00 | 2.00 | **8.00** |", disks.latency_table(usual_runs()))
        behind = runs(ringlog=[(0.5, 8)], kafka=[(0.16, 2, False)], kafka_flush=[])
        self.assertIn("| p99 | 1.00 | Reaches only 20.0 MB/s | 8.00 |", disks.latency_table(behind))

    def test_a_row_runs_only_in_the_modes_that_have_a_drive_target(self):
        words = "--drive-targets --mode kill-safe,power-safe --disks raid --shards 2"
        cases = disks_options.cases(disks_options.parse_arguments(words.split()))
        expected = [("keyed-8", "kill-safe"), ("keyed-8", None), ("bulk-4", "kill-safe")]
        self.assertEqual([(it.row, it.mode) for it in cases], expected)

    def test_a_failed_or_missing_run_is_an_error(self):
        failed = usual_runs()
        failed[0] |= {"figures": None, "error": "the disk is full"}
        for publish in [disks.drive_table, drives.chart]:
            self.assertRaisesRegex(ValueError, "disk is full", publish, failed)
            self.assertRaisesRegex(ValueError, "not measured", publish, failed[1:])

    def test_flawed_runs_are_listed(self):
        flawed = usual_runs()
        flawed[1]["figures"]["invalid"] = ["steal time"]
        self.assertIn("no flush (gp3, xfs), round 1: steal time", disks.flaws_text(flawed))
        flawed[1]["case"] |= {"shards": 8, "journal": "second"}
        self.assertIn("(gp3, xfs, 8 shards, journal on another disk)", disks.flaws_text(flawed))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--imitate"]:
        sys.exit(imitate(sys.argv[2], sys.argv[3:]))
    unittest.main()
