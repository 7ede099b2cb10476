"""Lists what other crates can depend on in a crate, as pairs of a path and a fact.

Facts are phrased so that a compatible change only adds facts and an incompatible one removes at
least one. For example, a struct that can be built with a literal has one fact with all its field
names, which a new field replaces.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Set

from signatures import Json, Renderer, tagged

Fact = tuple[str, str]

# The version of rustdoc's JSON that the toolchain in rust-toolchain.toml writes.
FORMAT_VERSION = 61

SEPARATOR = " | "
# Precedes the name of a type that appears in a signature, but has no public path.
UNEXPORTED = "_::"
TYPE_KINDS = ("struct", "enum", "union", "trait", "type_alias")
# Traits that stable code cannot rely on a type to implement.
IGNORED_TRAITS = ("Drop", "Freeze", "UnsafeUnpin", "TrivialClone")
# Names that the standard library uses in several modules.
AMBIGUOUS_NAMES = ("Error", "Result", "Write", "Iter", "IntoIter", "Ordering", "Range")


def is_hidden(item: Json) -> bool:
    """Hidden items are public only for Ringlog's other crates."""
    return {"other": "#[doc(hidden)]"} in item["attrs"]


class Crate:
    """The public API in rustdoc's JSON.

    An item can have several public paths. It is described under one of them, and signatures refer
    to it by that path. A path in `known` is preferred, so that moving an item and re-exporting it
    changes no existing fact.
    """

    def __init__(self, document: Json, known: Set[str]) -> None:
        if document["format_version"] != FORMAT_VERSION:
            raise ValueError(
                f"rustdoc wrote JSON format {document['format_version']}, but tests/api/facts.py "
                f"reads format {FORMAT_VERSION}; use the pinned toolchain or update the script"
            )
        self.index: dict[int, Json] = {int(key): item for key, item in document["index"].items()}
        self.summaries: dict[int, Json] = {int(k): v for k, v in document["paths"].items()}
        self.paths: dict[int, set[str]] = defaultdict(set)
        self._walk(document["root"], "", (document["root"],))
        self.names = {key: self._choose_name(key, known) for key in self.paths}
        self.render = Renderer(self.name_of)

    def _walk(self, module: int, prefix: str, ancestors: tuple[int, ...]) -> None:
        inner = tagged(self.index[module]["inner"])[1]
        for key in inner.get("items") or inner.get("variants") or []:
            item = self.index[key]
            kind, content = tagged(item["inner"])
            name = item["name"]
            if is_hidden(item):
                continue
            if kind == "use":
                key, name = content["id"], content["name"]
                if content["is_glob"]:
                    if key in self.index and key not in ancestors:
                        self._walk(key, prefix, (*ancestors, key))
                    elif key not in self.index:
                        self.paths[key].add(f"{prefix}*")
                    continue
            elif kind == "impl" or (kind == "module" and content["is_stripped"]):
                continue
            self.paths[key].add(prefix + name)
            if key in self.index and "module" in self.index[key]["inner"] and key not in ancestors:
                self._walk(key, f"{prefix}{name}::", (*ancestors, key))

    def _is_local(self, key: int) -> bool:
        return key in self.index and self.index[key]["crate_id"] == 0

    def _choose_name(self, key: int, known: Set[str]) -> str:
        if not self._is_local(key):
            return self._foreign_name(key)
        return min(self.paths[key], key=lambda path: (path not in known, path.count("::"), path))

    def _foreign_name(self, key: int) -> str:
        """Leaves out the private modules of other crates, which may change in any release."""
        path: list[str] = self.summaries[key]["path"]
        if path[0] not in ("core", "alloc", "std"):
            return f"{path[0]}::{path[-1]}"
        return f"{path[1]}::{path[-1]}" if path[-1] in AMBIGUOUS_NAMES else path[-1]

    def name_of(self, key: int) -> str:
        if key in self.names:
            return self.names[key]
        if self.summaries[key]["crate_id"] != 0:
            return self._foreign_name(key)
        return f"{UNEXPORTED}{self.summaries[key]['path'][-1]}"

    def facts(self) -> set[Fact]:
        found: set[Fact] = set()
        for key, name in self.names.items():
            if self._is_local(key) and "module" in self.index[key]["inner"]:
                found.update((path, "mod") for path in self.paths[key])
                continue
            found.update((path, f"use {name}") for path in self.paths[key] - {name})
            if self._is_local(key):
                found.update(self._item(name, self.index[key], self.render))
        return found

    def _item(self, path: str, item: Json, render: Renderer) -> Iterator[Fact]:
        kind, inner = tagged(item["inner"])
        if kind in TYPE_KINDS:
            parameters, clause = render.generics(inner["generics"])
            yield path, f"{kind}{parameters}{clause}"
        match kind:
            case "function":
                yield path, render.function(inner)
                if inner["header"]["is_const"]:
                    yield path, "const"
            case "constant" | "assoc_const":
                yield path, f"const {render.type(inner['type'])}"
            case "static":
                yield path, f"static {'mut ' * inner['is_mutable']}{render.type(inner['type'])}"
            case "type_alias":
                yield path, f"= {render.type(inner['type'])}"
            case "assoc_type":
                yield path, f"type {render.bounds(inner['bounds'])}".strip()
            case "struct":
                yield from self._fields(path, item, inner["kind"])
            case "enum":
                yield from self._variants(path, item, inner)
            case "trait":
                yield from self._trait(path, inner)
            case "macro" | "variant":
                yield path, kind
            case _:
                raise ValueError(f"{path}: unsupported kind of item in rustdoc's JSON: {kind}")
        if kind in ("struct", "enum", "trait"):
            for key in inner["implementations" if kind == "trait" else "impls"]:
                yield from self._impl(path, self.index[key]["inner"]["impl"], kind == "trait")

    def _fields(self, path: str, item: Json, shape: Json) -> Iterator[Fact]:
        """The fields of a struct or variant, and its literal if other crates can write one."""
        kind, inner = tagged(shape)
        if inner is None:
            keys, complete = [], True
        elif kind == "tuple":
            keys, complete = [key for key in inner if key is not None], None not in inner
        else:
            keys, complete = inner["fields"], not inner["has_stripped_fields"]
        fields = [self.index[key] for key in keys if not is_hidden(self.index[key])]
        complete &= len(fields) == len(keys)
        for field in fields:
            yield path, f".{field['name']}: {self.render.type(field['inner']['struct_field'])}"
        if complete and "non_exhaustive" not in item["attrs"]:
            names = ", ".join(sorted(field["name"] for field in fields))
            brackets = (
                "" if inner is None else f" ({names})" if kind == "tuple" else f" {{{names}}}"
            )
            yield path, f"literal{brackets}"

    def _variants(self, path: str, item: Json, enum: Json) -> Iterator[Fact]:
        variants = [self.index[key] for key in enum["variants"] if not is_hidden(self.index[key])]
        shapes = [variant["inner"]["variant"] for variant in variants]
        if "non_exhaustive" not in item["attrs"] and len(variants) == len(enum["variants"]):
            yield path, f"exhaustive {{{', '.join(sorted(each['name'] for each in variants))}}}"
        # Only an enum without fields can be cast with `as`.
        castable = all(shape["kind"] == "plain" for shape in shapes)
        discriminant = -1
        for variant, shape in zip(variants, shapes, strict=True):
            name = f"{path}::{variant['name']}"
            explicit = shape["discriminant"]
            discriminant = int(explicit["value"]) if explicit else discriminant + 1
            yield name, "variant"
            yield from self._fields(name, variant, shape["kind"])
            if castable:
                yield name, f"= {discriminant}"

    def _trait(self, path: str, trait: Json) -> Iterator[Fact]:
        required = []
        for item in (self.index[key] for key in trait["items"]):
            yield from self._item(f"{path}::{item['name']}", item, self.render)
            kind, inner = tagged(item["inner"])
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]
            if not inner[default]:
                required.append(item["name"])
        yield path, f"{'unsafe ' * trait['is_unsafe']}requires {{{', '.join(sorted(required))}}}"
        yield path, f"supertraits {{{self.render.bounds(trait['bounds'])}}}"
        if trait["is_dyn_compatible"]:
            yield path, "dyn compatible"

    def _is_internal(self, impl: Json) -> bool:
        """Whether it involves a type or trait that has no public path."""
        keys: list[int] = []

        def collect(key: int) -> str:
            keys.append(key)
            return ""

        Renderer(collect).type(impl["for"])
        if impl["trait"]:
            Renderer(collect).path(impl["trait"])
        return any(key not in self.names and self._is_local(key) for key in keys)

    def _impl(self, path: str, impl: Json, of_trait: bool) -> Iterator[Fact]:
        if impl["is_negative"] or impl["blanket_impl"] or self._is_internal(impl):
            return
        target = self.render.type(impl["for"])
        render = Renderer(self.name_of, target)
        parameters, clause = render.generics(impl["generics"])
        items = [self.index[key] for key in impl["items"]]
        header = "" if target == path else f" for{parameters} {target}{clause}"
        if impl["trait"] is None:
            for item in (it for it in items if not is_hidden(it)):
                for name, fact in self._item(f"{path}::{item['name']}", item, render):
                    yield name, fact + header
            return
        # An implementation for one of this crate's types is listed under that type.
        implementor = impl["for"].get("resolved_path")
        if of_trait and implementor and self._is_local(implementor["id"]):
            return
        trait = render.path(impl["trait"])
        if trait in IGNORED_TRAITS:
            return
        yield path, trait + header
        for item in items:
            if associated := item["inner"].get("assoc_type"):
                yield path, f"{trait}::{item['name']} = {render.type(associated['type'])}{header}"


def described_paths(facts: Set[Fact]) -> set[str]:
    """The paths under which `facts` describe items, as opposed to their re-exports."""
    return {path for path, fact in facts if not fact.startswith("use ")}


def with_unexported_types(facts: Set[Fact]) -> set[Fact]:
    """The facts that name a type which programs can neither import nor look up."""
    return {(path, fact) for path, fact in facts if re.search(rf"\b{UNEXPORTED}", fact)}


def to_text(facts: Set[Fact]) -> str:
    """One line per path: the path, then its facts."""
    by_path = defaultdict(list)
    for path, fact in sorted(facts):
        by_path[path].append(fact)
    return "".join(SEPARATOR.join([path, *each]) + "\n" for path, each in by_path.items())


def from_text(text: str) -> set[Fact]:
    rows = (line.split(SEPARATOR) for line in text.splitlines() if not re.match(r"#|$", line))
    return {(path, fact) for path, *facts in rows for fact in facts}
