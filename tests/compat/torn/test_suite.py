"""Checks that the suite's ledger, workloads and disk do what its verdict depends on."""

import itertools
import tempfile
import unittest

from differential.batch import HEADER, seen
from driver.records import Mismatch
from kill.volatile_disk import VolatileDisk
from torn.ledger import PREFIX, Ledger
from torn.workloads import SECTOR_SIZE, UNIT_SIZE, Nested, Walking, Workload, numbered_batch

A, B, C, UNSENT = (numbered_batch(200, serial) for serial in range(4))


def log(*batches: bytes, epochs: tuple[int, ...] = (1, 1, 1, 1)) -> list[bytes]:
    return [
        PREFIX.pack(offset, len(batch) - 12, epochs[offset]) + batch[PREFIX.size :]
        for offset, batch in enumerate(batches)
    ]


def ledger() -> Ledger:
    """Returns a ledger in which the response to B was lost."""
    result = Ledger()
    for batch in (A, B, C):
        result.sent(batch)
    result.acknowledged(A, 0, range(1, 3))
    result.acknowledged(C, 2, range(1, 3))
    return result


def segment(workload: Workload, number: int) -> list[bytes]:
    count = workload.batches_per_segment
    return [workload.batch_at(number * count + index, 7) for index in range(count)]


class LedgerTest(unittest.TestCase):
    def test_wrong_logs_are_rejected(self) -> None:
        wrong = {
            "lost end": log(A, B),
            "gap": log(A, B, C)[::2],
            "old batch at an acknowledged offset": log(A, B, A),
            "old batch at an unacknowledged offset": log(A, A, C),
            "never sent": log(A, UNSENT, C),
            "duplicate": log(A, B, C, B),
            "old epoch": log(A, B, C, epochs=(0, 1, 1)),
            "decreasing epoch": log(A, B, C, epochs=(1, 2, 1)),
        }
        for name, batches in wrong.items():
            with self.subTest(name), self.assertRaises(Mismatch):
                ledger().check_replica(0, batches)

    def test_replicas_must_agree(self) -> None:
        shared = ledger()
        shared.check_replica(0, log(A, B, C))
        shared.check_replica(1, log(A, B, C)[1:])
        with self.assertRaises(Mismatch):
            shared.check_replica(0, log(A, B, C, epochs=(1, 1, 2)))

    def test_an_offset_is_acknowledged_once(self) -> None:
        with self.assertRaises(Mismatch):
            ledger().acknowledged(B, 2, range(1, 3))


class WorkloadTest(unittest.TestCase):
    def test_each_header_byte_meets_a_boundary(self) -> None:
        for size in (2 * SECTOR_SIZE, UNIT_SIZE, 16 * UNIT_SIZE):
            positions = itertools.accumulate(map(len, segment(Walking("t", size), 3)))
            self.assertLessEqual(set(range(HEADER.size)), {-each % size for each in positions})

    def test_nested_batches_would_continue_later_segments(self) -> None:
        workload = Nested("t", UNIT_SIZE)
        old = b"".join(segment(workload, 2))
        for number in range(3, 7):
            position = sum(map(len, segment(workload, number)[:10]))
            (inner,) = seen(old[position : position + 100])
            self.assertEqual(inner["base_offset"], number * workload.batches_per_segment + 10)
            self.assertTrue(inner["crc_is_right"])


class DiskTest(unittest.TestCase):
    def outcomes(self, atomic_size: int) -> set[bytes]:
        """Returns the bytes on both sides of a sector boundary after power cuts."""
        found = set()
        for seed in range(300):
            with tempfile.NamedTemporaryFile() as image:
                disk = VolatileDisk(image.name, atomic_size, seed)
                disk.write("/image", b"a" * UNIT_SIZE, UNIT_SIZE, 0)
                disk.fsync("/image", True, 0)
                disk.write("/image", b"b" * UNIT_SIZE, UNIT_SIZE, 0)
                disk.cut_power()
                with open(disk.data, "rb") as data:
                    found.add(data.read()[UNIT_SIZE + SECTOR_SIZE - 1 :][:2])
        return found

    def test_unflushed_writes_tear_at_the_atomic_size(self) -> None:
        self.assertEqual(self.outcomes(SECTOR_SIZE), {b"aa", b"ab", b"ba", b"bb"})
        self.assertEqual(self.outcomes(UNIT_SIZE), {b"aa", b"bb"})
