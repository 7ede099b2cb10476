#!/usr/bin/env python3
"""Tests how bench/publish-results joins measurements and writes the README's table."""

import json
import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

script = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[1] / "publish-results")))


def part(name, disk_rate, reports=()):
    host = {"cpu_model": "a", "core_count": 2, "kernel": "6", "build_profile": "release"}
    return {
        "host": host | {"file_system": "xfs on /dev/a"},
        "brokers": [{"name": "Kafka", "description": "Kafka 4, Java"}],
        "workloads": [{"name": name, "reports": {"Kafka": reports}}],
        "invalid": [f"{name} on Kafka: steal time, so that run is left out"],
        "warnings": [],
        "disk_mb_per_s": {"power-safe": [disk_rate]},
        "disk_overwrite_mb_per_s": {},
    }


def merged(steady):
    with tempfile.TemporaryDirectory() as scratch:
        parts = [steady, part("defaults-replicated", 300), part("defaults", 500)]
        for name, contents in zip(script.PARTS, parts, strict=True):
            Path(scratch, f"{name}.json").write_text(json.dumps(contents))
        return script.merged(Path(scratch))


def rows(ratio, count=3):
    return [
        {
            "workload": name,
            "figure": figure,
            "label": figure,
            "values": {"Ringlog": {"median": 100 * ratio}, "Kafka": {"median": 100}},
            "ratios": {"Ringlog": {"median": ratio, "min": 0.1, "max": 9, "count": count}},
        }
        for name, figure, _ in script.HEADLINES
    ]


def table(summary):
    return script.headline_text(merged(part("defaults", 400)) | {"summary": summary})


class Parts(unittest.TestCase):
    def test_a_short_run_does_not_replace_the_steady_one(self):
        names = [it["name"] for it in merged(part("defaults", 400))["workloads"]]
        self.assertEqual(names, ["steady-defaults", "steady-defaults-replicated", "defaults"])

    def test_different_builds_are_an_error(self):
        steady = part("defaults", 400)
        steady["host"]["build_profile"] = "quick"
        self.assertRaisesRegex(ValueError, "build_profile", merged, steady)

    def test_an_invalid_run_of_kafka_counts_only_if_it_was_faster(self):
        for rate, is_excluded in [(332, False), (200, True)]:
            runs = [{"rate": {"mb_per_s": rate}, "is_excluded": True}, {"rate": {"mb_per_s": 275}}]
            result = merged(part("defaults", 400, runs))
            run = result["workloads"][0]["reports"]["Kafka"][0]
            self.assertEqual(run["is_excluded"], is_excluded)
            self.assertEqual("left out" in result["invalid"][0], is_excluded)


class Headlines(unittest.TestCase):
    def test_lower_rates_and_higher_costs_are_bold(self):
        self.assertIn("| mb_per_s | 200 | 100 | 2.00 (0.10–9.00) |", table(rows(2)))
        self.assertIn("| cpu_ms_per_mb | 200 | 100 | **2.00 ", table(rows(2)))
        self.assertIn("| mb_per_s | 50.0 | 100 | **0.50 ", table(rows(0.5)))
        self.assertIn("| cpu_ms_per_mb | 50.0 | 100 | 0.50 ", table(rows(0.5)))

    def test_one_run_has_no_range(self):
        self.assertIn("| 2.00 (one run) |", table(rows(2, count=1)))

    def test_the_disk_rate_spans_all_parts(self):
        self.assertIn("300 to 500 MB/s", table(rows(2)))

    def test_a_kafka_without_a_valid_run_has_no_ratio(self):
        summary = rows(2)
        del summary[0]["values"]["Kafka"], summary[0]["ratios"]["Ringlog"]
        self.assertIn("| 200 | no valid run |  |", table(summary))

    def test_a_missing_row_is_an_error(self):
        self.assertRaisesRegex(ValueError, "librdkafka-backlog", table, rows(2)[:-1])

    def test_the_chart_has_at_most_eight_rows(self):
        self.assertLessEqual(sum(it[2] for it in script.HEADLINES), 8)


if __name__ == "__main__":
    unittest.main()
