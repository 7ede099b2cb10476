"""Batches that make old and new bytes as hard to tell apart as possible.

Each batch has one record, and each segment the same number of batches. A batch's offset therefore
determines its position in the segment.
"""

import itertools
import random
from dataclasses import dataclass
from functools import cache

from differential.batch import BEFORE_CRC, CRC_END, HEADER, batch, crc32c, record

SECTOR_SIZE = 512
UNIT_SIZE = 4096
LARGE_SIZE_MIN = 64 << 10
# Distinct values of each size, apart from their serial numbers.
VARIANT_COUNT = 3
SERIAL_SIZE = 8
SERIALS = itertools.count()
# Segments after which the positions of nested batches repeat.
NESTED_PERIOD = 5


@cache
def value_size(batch_size: int) -> int:
    record_size = batch_size - HEADER.size
    candidates = range(record_size - 12, record_size)
    return next(size for size in candidates if len(record(0, None, bytes(size))) == record_size)


@cache
def template(size: int, variant: int) -> tuple[bytes, int]:
    """Returns a batch up to its serial number, and that part's CRC, which is slow to compute."""
    value = random.Random(variant).randbytes(value_size(size))
    prefix = batch([(None, value)])[: -SERIAL_SIZE - 1]
    return prefix, crc32c(prefix[CRC_END:])


def numbered_batch(size: int, serial: int) -> bytes:
    prefix, prefix_crc = template(size, serial % VARIANT_COUNT)
    # A record ends with its number of headers.
    suffix = serial.to_bytes(SERIAL_SIZE) + b"\0"
    return prefix[:BEFORE_CRC] + crc32c(suffix, prefix_crc).to_bytes(4) + prefix[CRC_END:] + suffix


@dataclass(frozen=True)
class Workload:
    """A topic with one partition, whose batches have equal sizes."""

    topic: str
    batch_size: int
    has_equal_contents: bool = False
    flushes_before_ack: bool = True
    acks: int = -1

    @property
    def is_large(self) -> bool:
        return self.batch_size >= LARGE_SIZE_MIN

    @property
    def segment_size(self) -> int:
        return 4 << 20 if self.is_large else 1 << 20

    @property
    def retention_size(self) -> int:
        return self.segment_size * 3 // 4

    @property
    def batches_per_segment(self) -> int:
        return self.segment_size // self.batch_size

    def configs(self) -> dict[str, str]:
        return {
            "segment.bytes": str(self.segment_size), "retention.bytes": str(self.retention_size),
            "flush.before.ack": str(self.flushes_before_ack).lower(),
        }

    def batch_of(self, size: int) -> bytes:
        return numbered_batch(size, 0 if self.has_equal_contents else next(SERIALS))

    def batch_at(self, offset: int, leader_epoch: int) -> bytes:
        return self.batch_of(self.batch_size)


class Walking(Workload):
    """Every header lies across a multiple of `batch_size`, at each of its bytes in turn."""

    def batch_at(self, offset: int, leader_epoch: int) -> bytes:
        count = self.batches_per_segment
        step = (offset + 1) * HEADER.size // count - offset * HEADER.size // count
        return self.batch_of(self.batch_size - step)


class Nested(Workload):
    """Values contain valid batches, with the positions and offsets of the next four segments."""

    def batch_at(self, offset: int, leader_epoch: int) -> bytes:
        segment, index = divmod(offset, self.batches_per_segment)
        shift = segment % NESTED_PERIOD * SECTOR_SIZE
        if index == 0:
            return self.batch_of(self.batch_size - shift)
        value = bytearray(b"%d" % next(SERIALS)).ljust(value_size(self.batch_size))
        value_position = self.batch_size - len(value) - 1
        for distance in range(1, NESTED_PERIOD):
            later_shift = (segment + distance) % NESTED_PERIOD * SECTOR_SIZE
            base_offset = offset + distance * self.batches_per_segment + (later_shift > shift)
            inner = batch([(None, b"nested")], base_offset=base_offset, leader_epoch=leader_epoch)
            start = (shift - later_shift) % self.batch_size - value_position
            value[start : start + len(inner)] = inner
        return batch([(None, bytes(value))])


def choose_workloads(rng: random.Random, node_count: int) -> list[Workload]:
    workloads = [
        Workload("equal-small", rng.randrange(1000, 8000)),
        # Too large for the journal.
        Workload("equal-large", rng.randrange(270_000, 400_000)),
        Walking("equal-contents", UNIT_SIZE, has_equal_contents=True),
        Walking("walk-sectors", 2 * SECTOR_SIZE),
        Walking("walk-units", UNIT_SIZE),
        Walking("walk-medium", 4 * UNIT_SIZE),
        Walking("walk-large", LARGE_SIZE_MIN),
        Nested("nested", UNIT_SIZE),
    ]
    if node_count == 1:
        workloads.append(Walking("acks-1", UNIT_SIZE, acks=1))
        workloads.append(Walking("kill-safe", UNIT_SIZE, flushes_before_ack=False))
    return workloads
