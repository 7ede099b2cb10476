"""Reads Rust's symbols (mangling scheme v0), and the linker patterns that are made from them."""

import re
from collections.abc import Iterator
from itertools import dropwhile, pairwise, takewhile
from typing import NamedTuple

# Without the grammar, a few symbols are split wrongly. Their patterns still select them.
TOKEN = re.compile(
    r"(?P<crate>Cs[\da-zA-Z*]+_)|(?P<reference>B[\da-zA-Z*]*_)|(?P<length>0|[1-9]\d*)_?"
    r"|[sLG][\da-zA-Z]{0,2}_|(?:j|K[a-z]n?)[\da-f]+_|."
)
INHERENT_METHOD = re.compile(r"_R(N[a-zC])+M")


class Token(NamedTuple):
    kind: str | None
    text: str
    name: str


def tokens(symbol: str) -> Iterator[Token]:
    symbol = symbol.partition(".")[0]
    while match := TOKEN.match(symbol):
        end = match.end() + int(match["length"] or 0)
        yield Token(match.lastgroup, symbol[:end], symbol[match.end() : end])
        symbol = symbol[end:]


def pattern_of(symbol: str) -> str:
    """Hides the hashes of crates, which change between builds, and the offsets that follow them."""
    wildcards: dict[str | None, str] = {"crate": "Cs*_", "reference": "B*_"}
    return "".join(wildcards.get(it.kind, it.text) for it in tokens(symbol)) + "*"


def path_of(symbol: str) -> list[str]:
    """Returns a function's crate and modules, and its name unless it is generic or of a trait."""
    parts = list(tokens(symbol))
    rest = dropwhile(lambda it: not it.name, parts)
    path = [it.name for it in takewhile(lambda it: it.name, rest)]
    if not INHERENT_METHOD.match(symbol):
        return path
    # The symbol of an instance ends with the crate that compiled it.
    names = [it.name for before, it in pairwise(parts) if it.name and before.kind != "crate"]
    return path + names[-1:]
