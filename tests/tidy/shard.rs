//! The folders of the shard form no cycle, and the kernel knows no feature.

use std::collections::BTreeMap;

use super::Finding;
use super::map::{self, FOLDERS};
use super::source::{Source, Token, matching};

const ROOT: &str = "src/broker/shard/";

fn folder(source: &Source) -> Option<&str> {
    let name = source.path.strip_prefix(ROOT)?.split('/').next()?;
    (name != "mod.rs").then_some(name)
}

/// Returns the tokens of each `impl NAME { .. }`.
fn impls<'a>(tokens: &'a [Token<'a>], name: &str) -> Vec<&'a [Token<'a>]> {
    let starts = tokens.windows(3).enumerate();
    starts
        .filter(|(_, it)| it.iter().map(|it| it.text).eq(["impl", name, "{"]))
        .map(|(index, _)| &tokens[index..matching(tokens, index + 2)])
        .collect()
}

/// Returns the folder that defines each method of `Shard`. A call needs no import.
fn shard_methods(sources: &[Source]) -> BTreeMap<String, &str> {
    let mut methods = BTreeMap::new();
    for (source, own) in sources.iter().filter_map(|it| Some((it, folder(it)?))) {
        for block in impls(&source.tokens(), "Shard") {
            let functions = block.windows(2).filter(|it| it[0].text == "fn");
            methods.extend(functions.map(|it| (it[1].text.to_owned(), own)));
        }
    }
    methods
}

/// Returns what a file uses of the shard's top level, with its position.
fn uses<'a>(source: &'a Source, methods: &BTreeMap<String, &'a str>) -> Vec<(&'a str, usize)> {
    let parts = source.path[ROOT.len()..].split('/');
    let to_root = vec!["super"; parts.filter(|it| *it != "mod.rs").count()];
    let mut used = Vec::new();
    for path in source.paths() {
        let absolute = path.segments.strip_prefix(&["crate", "shard"]);
        if let Some([name, ..]) = absolute.or(path.segments.strip_prefix(&to_root[..])) {
            used.push((*name, path.position));
        }
    }
    let tokens = source.tokens();
    let own_methods = impls(&tokens, "Shard").into_iter().map(|it| (it, "self"));
    for (block, receiver) in own_methods.chain([(&tokens[..], "shard"), (&tokens[..], "}")]) {
        for call in block.windows(4) {
            if [call[0].text, call[1].text, call[3].text] == [receiver, ".", "("] {
                used.extend(methods.get(call[2].text).map(|it| (*it, call[2].position)));
            }
        }
    }
    used
}

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let (methods, mut findings) = (shard_methods(sources), Vec::new());
    for (source, own) in sources.iter().filter_map(|it| Some((it, folder(it)?))) {
        let mut report = |position: usize, text: String| {
            let (path, line) = (source.path.clone(), source.line(position));
            findings.push(Finding { path, line, text });
        };
        for name in ["Core", "Replica"].into_iter().filter(|_| own != "kernel") {
            for block in impls(&source.tokens(), name) {
                let text = format!("only the kernel adds methods to `{name}`; write a function");
                report(block[0].position, text);
            }
        }
        let Some((_, allowed)) = FOLDERS.iter().find(|it| it.0 == own) else {
            report(0, format!("list `{own}` in {}", map::PATH));
            continue;
        };
        for (other, position) in uses(source, &methods) {
            let is_allowed = [own, "kernel"].contains(&other) || allowed.contains(&other);
            if !is_allowed && own != "assembly" {
                let text = format!("`{own}` may not use `{other}`; see {}", map::PATH);
                report(position, text);
            }
        }
    }
    findings
}

#[test]
fn a_folder_may_use_only_earlier_ones() {
    for (index, (own, allowed)) in FOLDERS.iter().enumerate() {
        for other in allowed {
            assert!(FOLDERS[..index].iter().any(|it| it.0 == *other), "{own}");
        }
    }
}

#[test]
fn every_way_into_another_folder_is_found() {
    let source = |path: &str, text| Source::new(&format!("{ROOT}{path}"), text);
    for (path, text, count) in [
        ("kernel/a.rs", "use crate::shard::mirror::A;", 1),
        ("kernel/a.rs", "use crate::shard::Exported;", 1),
        ("kernel/a/b.rs", "use super::super::super::share::A;", 1),
        ("tiering/mod.rs", "use super::{kernel::A, mirror::B};", 1),
        ("tiering/a.rs", "fn f() { self.shard.promote() }", 1),
        ("kernel/a.rs", "impl Shard { fn f() { self.promote() } }", 1),
        ("kernel/a.rs", "impl Role { fn f() { self.promote() } }", 0),
        ("assembly/a.rs", "impl Core {} impl Replica {}", 2),
        ("assembly/a.rs", "use crate::shard::mirror::A;", 0),
        ("share/a.rs", "use crate::shard::coordinators::A;", 0),
        ("novel.rs", "", 1),
    ] {
        let mirror = source("mirror/a.rs", "impl Shard { fn promote() {} }");
        let found = check(&[mirror, source(path, text)]);
        assert_eq!(found.len(), count, "{path}: {text}: {found:?}");
    }
}
