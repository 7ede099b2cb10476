#!/usr/bin/env python3
"""Tests how bench/publish-results joins measurements and writes the README's table."""

import json
import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

script = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[1] / "publish-results")))
HEADLINES = script.MEMORY_HEADLINES + script.DISK_HEADLINES


def part(name, disk_rate):
    host = {"cpu_model": "a", "core_count": 2, "kernel": "6", "build_profile": "release"}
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
        parts = [steady, part("defaults-replicated", 300), *[part("defaults", 500)] * 3]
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
        for name, figure, _ in HEADLINES
    ]


def measured(summary, headlines=HEADLINES):
    figures = {}
    for name, figure, _ in headlines:
        figures.setdefault(name, []).append(figure)
    workloads = [
        {"name": name, "figures": own, "seconds": 3, "reports": {"Kafka": []}}
        for name, own in figures.items()
    ]
    result = merged(part("defaults", 400)) | {"summary": summary, "workloads": workloads}
    script.drop_incomplete_rows(result)
    return result


def table(summary, headlines=HEADLINES):
    result = measured(summary, headlines)
    return script.headline_text(result, result, {"cold": 1.7, "warm": 0.4})


class Parts(unittest.TestCase):
    def test_a_short_run_does_not_replace_the_steady_one(self):
        names = [it["name"] for it in merged(part("defaults", 400))["workloads"]]
        self.assertEqual(names, ["steady-defaults", "steady-defaults-replicated", "defaults"])

    def test_different_builds_are_an_error(self):
        steady = part("defaults", 400)
        steady["host"]["build_profile"] = "quick"
        self.assertRaisesRegex(ValueError, "build_profile", merged, steady)

    def test_exclusions_name_the_published_workload(self):
        names = [it.split()[0] for it in merged(part("defaults", 400))["exclusions"]]
        self.assertEqual(names, ["steady-defaults", "steady-defaults-replicated", "defaults"])

    def test_every_left_out_round_is_listed_and_repeats_are_only_named(self):
        left_out = "b on Kafka: steal time, so round 2 is left out"
        repeats = [f"a on {it}: steal time, so a round was repeated" for it in ["Kafka", "Ringlog"]]
        text = script.exclusions_text([*repeats, left_out])
        self.assertEqual(text, f"- {left_out}\n\nRounds were repeated for a.")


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

    def test_each_question_has_its_method_and_its_table(self):
        pattern = "(?s)not the limit.*bench replay.*In memory.*disk give.*idempotent.*Short.*1.7"
        self.assertRegex(table(rows(2)), pattern)

    def test_a_figure_of_one_broker_is_dropped_and_listed(self):
        summary = rows(2)
        del summary[0]["values"]["Kafka"], summary[0]["ratios"]["Ringlog"]
        result = measured(summary)
        self.assertNotIn("mb_per_s", result["workloads"][0]["figures"])
        self.assertIn("replay: mb_per_s has no ratio", result["exclusions"][-1])

    def test_a_workload_without_a_valid_round_is_named_instead_of_shown(self):
        self.assertNotIn("| Short run, keyed", table(rows(2)[:-1]))
        self.assertIn("no valid measurement for: Short run, keyed", table(rows(2)[:-1]))
        self.assertIn("e2e-keyed has no valid round", measured(rows(2)[:-1])["exclusions"][-1])

    def test_a_workload_that_did_not_run_is_an_error(self):
        self.assertRaisesRegex(ValueError, "e2e-keyed", table, rows(2)[:-1], HEADLINES[:-1])

    def test_the_chart_has_at_most_eight_rows(self):
        self.assertLessEqual(sum(it[2] for it in HEADLINES), 8)


if __name__ == "__main__":
    unittest.main()
