"""Runs the API check on pairs of small crates: `python3 -m unittest discover tests/api`."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from crates import join
from facts import Crate, Fact, described_paths, from_text, to_text, with_unexported_types
from signatures import Json

HERE = Path(__file__).resolve().parent

# Name: the source before, the source after, and part of a fact that must be reported as lost.
BREAKING = {
    "removed_function": ("pub fn f() {}", "", "fn()"),
    "restricted_function": ("pub fn f() {}", "pub(crate) fn f() {}", "fn()"),
    "newly_hidden": ("pub fn f() {}", "#[doc(hidden)] pub fn f() {}", "fn()"),
    "removed_module": ("pub mod m {}", "", "mod"),
    "moved_without_export": ("pub struct S;", "pub mod m { pub struct S; }", "struct"),
    "removed_export": (
        "pub struct S; pub mod m { pub use super::S; }",
        "pub struct S; pub mod m {}",
        "use ",
    ),
    "removed_foreign_export": ("pub use std::rc::Rc;", "", "use Rc"),
    "parameter_type": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "fn(u8)"),
    "new_parameter": ("pub fn f() {}", "pub fn f(_: u8) {}", "fn()"),
    "result_type": (
        "pub fn f() -> Option<std::io::Error> { None }",
        "pub fn f() -> Option<std::fmt::Error> { None }",
        "io::Error",
    ),
    "made_async": ("pub fn f() {}", "pub async fn f() {}", "fn()"),
    "made_unsafe": ("pub fn f() {}", "pub unsafe fn f() {}", "fn()"),
    "no_longer_const": ("pub const fn f() {}", "pub fn f() {}", "const"),
    "new_bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "fn<T>(T)"),
    "closure_bound": ("pub fn f(_: impl FnMut()) {}", "pub fn f(_: impl Fn()) {}", "FnMut"),
    "receiver": (
        "pub struct S; impl S { pub fn f(&self) {} }",
        "pub struct S; impl S { pub fn f(&mut self) {} }",
        "self: &Self",
    ),
    "impl_bound": (
        "pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }",
        "pub struct S<T>(T); impl<T: Copy> S<T> { pub fn f() {} }",
        "fn()",
    ),
    "new_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "literal"),
    "new_private_field": (
        "pub struct S { pub a: u8 }",
        "pub struct S { pub a: u8, b: u8 }",
        "literal",
    ),
    "new_tuple_field": ("pub struct S(pub u8);", "pub struct S(pub u8, u8);", "literal"),
    "field_type": ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: i8, b: u8 }", ".a"),
    "closed_struct": ("pub struct S;", "#[non_exhaustive] pub struct S;", "literal"),
    "new_variant": ("pub enum E { A }", "pub enum E { A, B }", "exhaustive"),
    "closed_enum": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "exhaustive"),
    "removed_variant": (
        "#[non_exhaustive] pub enum E { A, B(u8) }",
        "#[non_exhaustive] pub enum E { A }",
        "variant",
    ),
    "new_variant_field": (
        "pub enum E { A { a: u8 } }",
        "pub enum E { A { a: u8, b: u8 } }",
        "literal",
    ),
    "reordered_variants": ("pub enum E { A, B }", "pub enum E { B, A }", "= 0"),
    "shifted_discriminant": ("pub enum E { A = 4, B }", "pub enum E { A = 4, B = 6 }", "= 5"),
    "array_length": (
        "const N: usize = 1; pub const T: [u8; N] = [0; N];",
        "const N: usize = 2; pub const T: [u8; N] = [0; N];",
        "[u8; 1]",
    ),
    "associated_constant": (
        "pub struct S; impl S { pub const ALL: [u8; 1] = [0]; }",
        "pub struct S; impl S { pub const ALL: [u8; 2] = [0, 1]; }",
        "[u8; 1]",
    ),
    "static_type": ("pub static S: u8 = 0;", "pub static S: i8 = 0;", "static u8"),
    "alias_target": ("pub type A = u8;", "pub type A = i8;", "= u8"),
    "removed_derive": ("#[derive(Clone)] pub struct S;", "pub struct S;", "Clone"),
    "lost_auto_trait": ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "Send"),
    "removed_conversion": (
        "pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }",
        "pub struct S;",
        "for u8",
    ),
    "associated_type": (
        "pub struct S; pub trait T { type Item; } impl T for S { type Item = u8; }",
        "pub struct S; pub trait T { type Item; } impl T for S { type Item = i8; }",
        "Item = u8",
    ),
    "new_required_method": ("pub trait T {}", "pub trait T { fn f(&self); }", "requires"),
    "removed_default": ("pub trait T { fn f() {} }", "pub trait T { fn f(); }", "requires"),
    "new_supertrait": ("pub trait T {}", "pub trait T: Send {}", "supertraits"),
    "not_dyn_compatible": ("pub trait T {}", "pub trait T { fn f() {} }", "dyn compatible"),
    "removed_foreign_impl": ("pub trait T {} impl T for u8 {}", "pub trait T {}", "for u8"),
}

COMPATIBLE = {
    "new_items": ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} }"),
    "moved_to_private_module": (
        "pub struct S; pub fn f(_: S) {}",
        "mod m { pub struct S; } pub use m::S; pub fn f(_: m::S) {}",
    ),
    "moved_to_shorter_path": (
        "pub mod m { pub struct S; } pub fn f(_: m::S) {}",
        "pub struct S; pub mod m { pub use super::S; } pub fn f(_: S) {}",
    ),
    "moved_behind_glob": ("pub fn f() {}", "mod m { pub fn f() {} } pub use m::*;"),
    "moved_module": (
        "pub mod m { pub struct S; }",
        "pub mod a { pub mod n { pub struct S; } } pub use a::n as m;",
    ),
    "renamed": (
        "pub struct Old; pub fn f(_: Old) {}",
        "pub struct New; pub use New as Old; pub fn f(_: New) {}",
    ),
    "removed_hidden_item": ("#[doc(hidden)] pub fn f() {}", ""),
    "parameter_name": ("pub fn f(_a: u8) {}", "pub fn f(_b: u8) {}"),
    "self_spelling": (
        "pub struct S; impl S { pub fn f() -> S { S } }",
        "pub struct S; impl S { pub fn f() -> Self { S } }",
    ),
    "bound_spelling": ("pub fn f<T: Send + Copy>() {}", "pub fn f<T>() where T: Copy + Send {}"),
    "made_const": ("pub fn f() {}", "pub const fn f() {}"),
    "private_fields": (
        "pub struct S { pub a: u8, b: u8 }",
        "pub struct S { pub a: u8, c: i8, pub d: u8 }",
    ),
    "field_order": (
        "pub struct S { pub a: u8, pub b: u8 }",
        "pub struct S { pub b: u8, pub a: u8 }",
    ),
    "non_exhaustive_growth": (
        "#[non_exhaustive] pub enum E { A } #[non_exhaustive] pub struct S {}",
        "#[non_exhaustive] pub enum E { A, B } #[non_exhaustive] pub struct S { pub a: u8 }",
    ),
    "provided_method": ("pub trait T {}", "pub trait T { fn f(&self) {} }"),
    "restored_auto_trait": (
        "pub struct S(u8);",
        "pub struct S(std::marker::PhantomPinned); impl Unpin for S {}",
    ),
}


def facts_behind_facade(
    source: str, known: set[str], exported: str = "*", also_public: tuple[str, ...] = ()
) -> set[Fact]:
    """The facts of a crate that re-exports from the crate `cases`, which has this source."""
    with tempfile.TemporaryDirectory() as out:
        documents = {"cases": document(out, "cases", source)}
        options = ["--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"]
        subprocess.run(
            ["rustc", *options, f"--out-dir={out}", f"{out}/cases.rs"], cwd=HERE, check=True
        )
        extern = f"--extern=cases={out}/libcases.rmeta"
        documents["facade"] = document(out, "facade", f"pub use cases::{exported};", extern)
        return Crate(join(documents, "facade", *also_public), known).facts()


def document(out: str, name: str, source: str, *options: str) -> Json:
    (Path(out) / f"{name}.rs").write_text(source)
    subprocess.run(
        [HERE / "rustdoc-json", "--edition=2024", *options, Path(out) / f"{name}.rs"],
        cwd=HERE,
        env={**os.environ, "RINGLOG_API_OUT": out},
        check=True,
    )
    return json.loads((Path(out) / f"{name}.json").read_text())


def source_of(side: int) -> str:
    """A crate with one module per case; `side` is 0 for before and 1 for after."""
    cases = {**BREAKING, **COMPATIBLE}
    return "\n".join(f"pub mod {name} {{ {case[side]} }}" for name, case in cases.items())


def facts_of(side: int, known: set[str]) -> set[Fact]:
    with tempfile.TemporaryDirectory() as out:
        return Crate(document(out, "cases", source_of(side)), known).facts()


class ApiCheck(unittest.TestCase):
    before: set[Fact]
    lost: set[Fact]

    @classmethod
    def setUpClass(cls) -> None:
        cls.before = facts_of(0, set())
        cls.lost = cls.before - facts_of(1, described_paths(cls.before))

    def lost_in(self, prefix: str) -> list[str]:
        return [fact for path, fact in self.lost if f"{path}::".startswith(prefix)]

    def test_each_break_is_reported(self) -> None:
        for name, (_, _, expected) in BREAKING.items():
            with self.subTest(name):
                lost = self.lost_in(f"{name}::")
                self.assertTrue(any(expected in fact for fact in lost), lost)

    def test_compatible_changes_pass(self) -> None:
        for name in COMPATIBLE:
            with self.subTest(name):
                self.assertEqual(self.lost_in(f"{name}::"), [])

    def test_a_move_to_another_crate_neither_hides_nor_adds_a_break(self) -> None:
        after = facts_behind_facade(source_of(1), described_paths(self.before))
        self.assertEqual(self.before - after, self.lost)

    def test_a_second_public_crate_must_keep_its_own_paths(self) -> None:
        before = facts_behind_facade("pub struct S;", set(), "S", ("cases",))
        moved = "pub mod m { pub struct S; }"
        after = facts_behind_facade(moved, described_paths(before), "m::S", ("cases",))
        self.assertEqual(before - after, {("cases::S", "use S")})

    def test_hidden_members_are_not_promised(self) -> None:
        source = """pub struct S { #[doc(hidden)] pub a: u8 }
            impl S { pub fn shown() {} #[doc(hidden)] pub fn hidden() {} }"""
        facts = facts_behind_facade(source, set())
        self.assertEqual({path for path, _ in facts}, {"S", "S::shown"})
        self.assertEqual([it for _, it in facts if it.startswith((".", "literal"))], [])

    def test_a_signature_needs_exported_types_but_an_implementation_does_not(self) -> None:
        source = """pub mod m { pub struct Inner; pub struct Returned; }
            pub struct S; pub trait T {} impl T for m::Inner {}
            impl From<m::Inner> for S { fn from(_: m::Inner) -> S { S } }
            pub fn f() -> m::Returned { m::Returned }"""
        facts = facts_behind_facade(source, set(), "{S, T, f}")
        self.assertNotIn("Inner", to_text(facts))
        self.assertEqual(with_unexported_types(facts), {("f", "fn() -> _::Returned")})

    def test_the_baseline_format_keeps_every_fact(self) -> None:
        self.assertEqual(from_text("# comment\n" + to_text(self.before)), self.before)


if __name__ == "__main__":
    unittest.main()
