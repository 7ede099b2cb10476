"""What one partition's replicas must contain, given what was sent, acknowledged and read."""

import hashlib
import struct
from collections import Counter
from dataclasses import dataclass

from driver.records import Mismatch, check, check_equal

# The base offset, the length and the leader epoch. The broker stores the rest as it was sent.
PREFIX = struct.Struct(">qii")


def digest_of(batch: bytes) -> bytes:
    return hashlib.sha256(batch[PREFIX.size :]).digest()


@dataclass(frozen=True)
class Entry:
    digest: bytes
    # A Produce response has no leader epoch, so the first read narrows this to one.
    leader_epochs: range


class Ledger:
    """Each batch has one record."""

    def __init__(self) -> None:
        self.entries: dict[int, Entry] = {}
        # Each of these may be stored once, at an offset without an entry.
        self.unacknowledged: Counter[bytes] = Counter()
        self.end_offset = 0
        # Whether a crash since the last acknowledgement was allowed to lose the end of the log.
        self.may_lose_end = False

    def sent(self, batch: bytes) -> None:
        self.unacknowledged[digest_of(batch)] += 1

    def acknowledged(self, batch: bytes, offset: int, leader_epochs: range) -> None:
        check(
            offset >= self.end_offset or self.may_lose_end,
            f"offsets {offset} to {self.end_offset - 1} were acknowledged and are lost",
        )
        for lost in range(offset, self.end_offset):
            self.entries.pop(lost, None)
        digest = digest_of(batch)
        self.unacknowledged[digest] -= 1
        self.entries[offset] = Entry(digest, leader_epochs)
        self.end_offset, self.may_lose_end = offset + 1, False

    def check_replica(self, start_offset: int, batches: list[bytes]) -> None:
        """Checks a replica's log. Other replicas and later reads must then agree with it."""
        previous_epoch = 0
        for offset, batch in enumerate(batches, start_offset):
            base_offset, _, epoch = PREFIX.unpack_from(batch)
            check_equal(base_offset, offset, "base offset")
            check(epoch >= previous_epoch, f"the leader epoch decreases at offset {offset}")
            self.check_batch(offset, digest_of(batch), epoch)
            previous_epoch = epoch
        end_offset = start_offset + len(batches)
        check(end_offset >= self.end_offset, f"the log ends at {end_offset}, not {self.end_offset}")

    def check_batch(self, offset: int, digest: bytes, epoch: int) -> None:
        entry = self.entries.get(offset)
        is_expected = entry.digest == digest if entry else self.unacknowledged[digest] > 0
        if not is_expected:
            origins = [at for at, each in self.entries.items() if each.digest == digest]
            found = f"the batch of offset {origins[0]}" if origins else "an unexpected batch"
            raise Mismatch(f"{'committed' if entry else 'new'} offset {offset} has {found}")
        if entry:
            epochs = entry.leader_epochs
            check(epoch in epochs, f"offset {offset} has leader epoch {epoch}, outside {epochs}")
        else:
            self.unacknowledged[digest] -= 1
        self.entries[offset] = Entry(digest, range(epoch, epoch + 1))
