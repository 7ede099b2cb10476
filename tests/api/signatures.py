"""Renders the types, generics and function signatures of rustdoc's JSON as Rust-like text."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

Json = Any


def tagged(value: Json) -> tuple[str, Json]:
    """Splits a serialised Rust enum into its variant name and content."""
    if isinstance(value, str):
        return value, None
    ((tag, content),) = value.items()
    return tag, content


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Renderer:
    """Omits what callers cannot depend on: parameter names and how a path was spelled."""

    name_of: Callable[[int], str]
    # Rendered as `Self`, so that either spelling gives the same text.
    self_type: str | None = None

    def type(self, value: Json) -> str:
        text = self._type(*tagged(value))
        return "Self" if text == self.self_type else text

    def _type(self, kind: str, inner: Json) -> str:
        match kind:
            case "generic" | "primitive":
                return str(inner)
            case "resolved_path":
                return self.path(inner)
            case "tuple":
                return f"({self.types(inner)}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                parts = sorted(self.path(each["trait"]) for each in inner["traits"])
                return "dyn " + " + ".join(filter(None, [*parts, inner["lifetime"]]))
            case "function_pointer":
                return f"{'unsafe ' * inner['header']['is_unsafe']}fn{self.call(inner['sig'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                return f"{owner}::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"unsupported kind of type in rustdoc's JSON: {kind}")

    def types(self, values: Json) -> str:
        return ", ".join(map(self.type, values))

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self.arguments(path["args"])

    def arguments(self, value: Json) -> str:
        if value is None:
            return ""
        kind, inner = tagged(value)
        if kind == "parenthesized":
            return f"({self.types(inner['inputs'])}){self._output(inner['output'])}"
        parts = [self._term(each) for each in inner["args"]]
        for constraint in inner["constraints"]:
            kind, binding = tagged(constraint["binding"])
            text = (
                f" = {self._term(binding)}" if kind == "equality" else f": {self.bounds(binding)}"
            )
            parts.append(constraint["name"] + text)
        return angled(parts)

    def _term(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind == "type":
            return self.type(inner)
        return str(inner if kind == "lifetime" else inner["value"] or inner["expr"])

    def bounds(self, values: Json) -> str:
        return " + ".join(sorted({self._bound(*tagged(each)) for each in values}))

    def _bound(self, kind: str, inner: Json) -> str:
        if kind == "trait_bound":
            return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        if kind == "use":
            return f"use<{', '.join(tagged(each)[1] for each in inner)}>"
        return str(inner)

    def generics(self, generics: Json) -> tuple[str, str]:
        """Returns the parameter list and the `where` clause, which also gets the inline bounds."""
        names: list[str] = []
        clauses: set[str] = set()

        def require(subject: str, bounds: Json) -> None:
            clauses.update(f"{subject}: {self.bounds([bound])}" for bound in bounds)

        for parameter in generics["params"]:
            name = parameter["name"]
            kind, inner = tagged(parameter["kind"])
            if kind == "lifetime":
                names.append(name)
                clauses.update(f"{name}: {other}" for other in inner["outlives"])
            elif kind == "const":
                default = f" = {inner['default']}" if inner["default"] else ""
                names.append(f"const {name}: {self.type(inner['type'])}{default}")
            elif not inner["is_synthetic"]:
                default = f" = {self.type(inner['default'])}" if inner["default"] else ""
                names.append(name + default)
                require(name, inner["bounds"])
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                require(self.type(inner["type"]), inner["bounds"])
            elif kind == "lifetime_predicate":
                clauses.update(f"{inner['lifetime']}: {other}" for other in inner["outlives"])
            else:
                clauses.add(f"{self.type(inner['lhs'])} = {self._term(inner['rhs'])}")
        return angled(names), (f" where {', '.join(sorted(clauses))}" if clauses else "")

    def call(self, signature: Json) -> str:
        inputs = (
            ("self: " if name == "self" else "") + self.type(value)
            for name, value in signature["inputs"]
        )
        return f"({', '.join(inputs)}){self._output(signature['output'])}"

    def _output(self, value: Json) -> str:
        return "" if value is None else f" -> {self.type(value)}"

    def function(self, function: Json) -> str:
        header = function["header"]
        qualifiers = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
        parameters, clause = self.generics(function["generics"])
        return f"{qualifiers}fn{parameters}{self.call(function['sig'])}{clause}"
