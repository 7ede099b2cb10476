#!/usr/bin/env python3
"""Tests the README's table that bench/publish-results writes."""

import json
import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

script = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[1] / "publish-results")))


def part(names, ratio, disk_rate):
    rows = [
        {
            "workload": name,
            "figure": figure,
            "label": figure,
            "values": {"Ringlog": {"median": 100 * ratio}, "Kafka": {"median": 100}},
            "ratios": {"Ringlog": {"median": ratio, "min": 0.1, "max": 9}},
        }
        for name in names
        for figure in {it[1] for it in script.HEADLINES}
    ]
    host = {"cpu_model": "a", "core_count": 2, "kernel": "6", "build_profile": "release"}
    return {
        "host": host | {"file_system": "xfs on /dev/a"},
        "brokers": [{"name": "Kafka", "description": "Kafka 4, Java"}],
        "workloads": [{"name": it} for it in names],
        "summary": rows,
        "invalid": [],
        "warnings": [],
        "disk_mb_per_s": {"power-safe": [disk_rate]},
        "disk_overwrite_mb_per_s": {},
    }


class Headlines(unittest.TestCase):
    def setUp(self):
        short = ["defaults", "defaults-16k", "defaults-e2e-keyed", "librdkafka-backlog"]
        self.parts = {
            "steady": part(["defaults", "defaults-keyed"], 2, 400),
            "cluster": part(["defaults-replicated"], 0.5, 300),
            "short": part(short, 3, 500),
        }

    def text(self):
        with tempfile.TemporaryDirectory() as scratch:
            for name, contents in self.parts.items():
                Path(scratch, f"{name}.json").write_text(json.dumps(contents))
            return script.headline_text(script.merged(Path(scratch)))

    def test_a_short_run_does_not_replace_the_steady_one(self):
        self.assertIn("| 128 KiB batches | mb_per_s | 200 | 100 | 2.00 (0.10–9.00) |", self.text())

    def test_lower_rates_and_higher_costs_are_bold(self):
        self.assertIn("| Three nodes | mb_per_s | 50.0 | 100 | **0.50 ", self.text())
        self.assertIn("| cpu_ms_per_mb | 200 | 100 | **2.00 ", self.text())

    def test_the_disk_rate_spans_all_parts(self):
        self.assertIn("300 to 500 MB/s", self.text())

    def test_a_kafka_without_a_valid_run_has_no_ratio(self):
        for row in self.parts["cluster"]["summary"]:
            del row["values"]["Kafka"], row["ratios"]["Ringlog"]
        self.assertIn("| 50.0 | no valid run |  |", self.text())

    def test_a_missing_row_is_an_error(self):
        self.parts["cluster"]["summary"] = []
        self.assertRaisesRegex(ValueError, "defaults-replicated", self.text)

    def test_parts_of_different_builds_are_an_error(self):
        self.parts["short"]["host"]["build_profile"] = "quick"
        self.assertRaisesRegex(ValueError, "build_profile", self.text)

    def test_the_chart_has_at_most_eight_rows(self):
        self.assertLessEqual(sum(it[2] for it in script.HEADLINES), 8)


if __name__ == "__main__":
    unittest.main()
