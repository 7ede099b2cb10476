"""The checker must be able to show its own sensitivity, wherever partitions happen to end."""

import itertools
import unittest

from driver.reader import Stored
from kill import checker


def value_of(producer, number):
    return f"{producer} {number} body".encode()


class SpoilingTest(unittest.TestCase):
    def test_every_spoilt_log_is_noticed(self):
        for sizes in itertools.product(range(3, 8), repeat=3):
            stored = [
                Stored(index, offset, value_of(index, offset))
                for index, size in enumerate(sizes) for offset in range(size)
            ]
            last = sizes[-1] - 1
            reports = [{"id": 2, "partition": 2, "acknowledged": [(last, last)]}]
            self.assertEqual(checker.check(reports, stored, value_of), [])
            for name, spoilt in checker.broken(stored):
                self.assertTrue(checker.check(reports, spoilt, value_of), (sizes, name))
            for name, spoilt in checker.watch_broken(stored):
                self.assertTrue(checker.watched(spoilt, len(sizes)), (sizes, name))

    def test_a_swap_is_noticed_among_repeated_records(self):
        numbers = [*range(8), *range(2, 8)]
        stored = [Stored(0, offset, value_of(0, it)) for offset, it in enumerate(numbers)]
        acknowledged = [(0, 0), (1, 1), (6, 12), (7, 13)]
        reports = [{"id": 0, "partition": 0, "acknowledged": acknowledged}]
        self.assertEqual(checker.check(reports, stored, value_of, True), [])
        for name, spoilt in checker.broken(stored, True, reports):
            self.assertTrue(checker.check(reports, spoilt, value_of, True), name)
