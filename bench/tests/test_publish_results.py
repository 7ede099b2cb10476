#!/usr/bin/env python3
"""Tests how bench/publish-results joins measurements and writes the README's tables."""

import json
import runpy
import sys
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).parents[1]))
script = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[1] / "publish-results")))
HEADLINES = script.HEADLINES
disks = script.results_disks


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
        for name, figure, _ in HEADLINES
    ]


def measured(summary):
    figures = {}
    for name, figure, _ in HEADLINES:
        figures.setdefault(name, []).append(figure)
    workloads = [
        {"name": name, "figures": own, "seconds": 3, "reports": {"Kafka": []}}
        for name, own in figures.items()
    ]
    result = merged(part("defaults", 400)) | {"summary": summary, "workloads": workloads}
    script.drop_incomplete_rows(result)
    return result


def runs(**by_broker):
    """Returns the same rounds for every load. A round is its rate, its latency and keeps_up."""
    return [
        {
            "case": dict(zip(["file_system", "disk", "row"], load, strict=True))
            | {"broker": broker, "round": number},
            "figures": dict(zip(["mb_per_s", "p99_ms", "keeps_up"], values, strict=True))
            | {"p50_ms": 1, "invalid": []},
        }
        for load in [*disks.LOADS.values(), *disks.FIXED_LOADS.values()]
        for broker in disks.BROKERS
        for number, values in enumerate(by_broker[broker.replace("-", "_")], 1)
    ]


def usual_runs():
    return runs(ringlog=[(100, 8, True)], kafka=[(125, 2, True)], kafka_flush=[(20, 5, False)])


def table(summary):
    return script.comparison_text(measured(summary), usual_runs())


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
    def test_lower_rates_and_higher_costs_are_bold(self):
        self.assertIn("(MB/s) | 200 | 100 | 2.00 (0.10–9.00) |", table(rows(2)))
        self.assertIn("(ms/MB) | 200 | 100 | **2.00 ", table(rows(2)))
        self.assertIn("(MB/s) | 50.0 | 100 | **0.50 ", table(rows(0.5)))
        self.assertIn("(ms/MB) | 50.0 | 100 | 0.50 ", table(rows(0.5)))

    def test_one_run_has_no_range(self):
        self.assertIn("| 2.00 (one run) |", table(rows(2, count=1)))

    def test_the_disk_rate_spans_all_parts(self):
        self.assertIn("300 to 500 MB/s", script.disk_method(measured(rows(2))))

    def test_each_question_has_its_method_and_its_table(self):
        pattern = "(?s)CPU allows.*bench replay.*Ratio.*disk allows.*125.*Ratio.*fixed load.*p99"
        self.assertRegex(table(rows(2)), pattern)

    def test_a_figure_of_one_broker_is_dropped_and_listed(self):
        summary = rows(2)
        del summary[0]["values"]["Kafka"], summary[0]["ratios"]["Ringlog"]
        result = measured(summary)
        self.assertNotIn("mb_per_s", result["workloads"][0]["figures"])
        self.assertIn("replay: mb_per_s has no ratio", result["exclusions"][-1])

    def test_a_headline_without_a_valid_round_is_an_error(self):
        self.assertRaisesRegex(ValueError, "librdkafka-backlog", table, rows(2)[:-1])

    def test_the_lead_states_losses_and_wins(self):
        text = " ".join(script.lead_text(measured(rows(2)), usual_runs()).split())
        self.assertIn("0.80 of Kafka's unflushed throughput", text)
        self.assertIn("is 5 times as fast with one keyed producer", text)
        self.assertIn("its p99 is 8.0 ms, and unflushed Kafka's is 2.0 ms", text)

    def test_the_lead_has_no_latency_of_a_broker_that_fell_behind(self):
        behind = runs(ringlog=[(9, 8, False)], kafka=[(20, 2, True)], kafka_flush=[(5, 5, False)])
        self.assertIn("At half, they are overloaded and 2.0 ms", disks.latency_sentence(behind))


class EmulatedDisks(unittest.TestCase):
    def test_a_ratio_divides_runs_of_the_same_round(self):
        ours, theirs = ([(it, 1, True) for it in rates] for rates in [(10, 20, 90), (40, 10, 30)])
        text = disks.rate_table(runs(ringlog=ours, kafka=theirs, kafka_flush=ours), ["Keyed"])
        self.assertIn("| Keyed | 20.0 | 30.0 | 2.00 (0.25–3.00) | 20.0 | 1.00 (1.00–1.00) |", text)

    def test_a_broker_that_does_not_keep_up_has_no_latency(self):
        text = disks.latency_table(usual_runs())
        self.assertIn("| p99 | 8.00 | **2.00** | Reaches only 20.0 MB/s |", text)

    def test_a_failed_or_missing_run_is_an_error(self):
        failed = usual_runs()
        failed[0] |= {"figures": None, "error": "the disk is full"}
        titles = list(disks.LOADS)
        self.assertRaisesRegex(ValueError, "disk is full", disks.rate_table, failed, titles)
        self.assertRaisesRegex(ValueError, "not measured", disks.rate_table, failed[1:], titles)

    def test_flawed_runs_are_listed(self):
        flawed = usual_runs()
        flawed[1]["figures"]["invalid"] = ["steal time"]
        self.assertIn("no flush (gp3, xfs), round 1: steal time", disks.flaws_text(flawed))


if __name__ == "__main__":
    unittest.main()
