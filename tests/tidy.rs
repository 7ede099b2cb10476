//! The house rules that a compiler does not hold: floors, sizes, names, the determinism fence,
//! links. `docs/` says why they are; each message says what to do.
//!
//! `tidy/source.rs` reads Rust, `tidy/snippets.rs` shows that rules can fail, and the other files
//! are the rules.

#![allow(clippy::disallowed_methods, reason = "it reads the repository")]

#[path = "tidy/bench.rs"]
mod bench;
#[path = "tidy/documents.rs"]
mod documents;
#[path = "tidy/floors.rs"]
mod floors;
#[path = "tidy/log_order.rs"]
mod log_order;
#[path = "tidy/map.rs"]
mod map;
#[path = "tidy/rules.rs"]
mod rules;
#[path = "tidy/server_order.rs"]
mod server_order;
#[path = "tidy/shard.rs"]
mod shard;
#[path = "tidy/snippets.rs"]
mod snippets;
#[path = "tidy/source.rs"]
mod source;

use std::fmt;
use std::path::{Path, PathBuf};

use source::Source;

/// One breach of a rule: where, what, and what to do.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    path: String,
    line: usize,
    text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.text)
    }
}

#[test]
fn the_house_is_tidy() {
    let root = root();
    let (mut findings, mut sources) = (Vec::new(), Vec::new());
    for path in files(&root, "rs") {
        let source = Source::new(&path, &read(&root, &path));
        findings.extend(rules::check(&source));
        findings.extend(floors::check(&source));
        sources.push(source);
    }
    findings.extend(rules::check_unsafe(&sources));
    findings.extend(log_order::ORDER.check(&sources));
    findings.extend(server_order::ORDER.check(&sources));
    findings.extend(shard::check(&sources));
    findings.extend(bench::check(&sources));
    findings.extend(map::check(&modules(&sources)));
    for path in files(&root, "md") {
        let text = read(&root, &path);
        findings.extend(documents::check(&path, &text, |target| {
            anchors(&root, target)
        }));
    }
    for extension in ["rs", "md", "toml"] {
        for path in files(&root, extension) {
            findings.extend(documents::check_unfinished(&path, &read(&root, &path)));
        }
    }
    let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
    assert!(
        lines.is_empty(),
        "{} breaches:\n{}",
        lines.len(),
        lines.join("\n")
    );
}

/// CI compiles the example, and thereby the manual's copy of it.
#[test]
fn the_manual_shows_the_quick_start_example() {
    let (page, example) = ("docs/rust-client.md", "examples/quick_start.rs");
    let source = read(&root(), example);
    let (_, program) = source.split_once("\nuse ").expect("an import");
    assert!(
        read(&root(), page).contains(&format!("```rust\nuse {program}```\n")),
        "{page} differs from {example}; copy the example, from its first `use`, into the page"
    );
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(root: &Path, path: &str) -> String {
    std::fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the anchors of a link's target, or `None` if it does not exist.
fn anchors(root: &Path, path: &str) -> Option<Vec<String>> {
    let file = root.join(path);
    if file.is_file() && file.extension().is_some_and(|it| it == "md") {
        return Some(documents::anchors(&read(root, path)));
    }
    file.exists().then(Vec::new)
}

/// The files of an extension that belong to the project, relative to the root, sorted.
fn files(root: &Path, extension: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                if name != "target" && !name.starts_with('.') {
                    directories.push(path);
                }
            } else if path.extension().is_some_and(|e| e == extension) {
                let relative = path.strip_prefix(root).unwrap();
                found.push(relative.to_string_lossy().into_owned());
            }
        }
    }
    found.sort();
    found
}

/// The folders of `src/` that hold code, down to a crate's top modules.
fn modules(sources: &[Source]) -> Vec<&str> {
    let paths = sources.iter().filter_map(|it| it.path.strip_prefix("src/"));
    let folders = paths.filter_map(|it| it.strip_suffix("/mod.rs").or(it.strip_suffix("/lib.rs")));
    folders.filter(|it| it.split('/').count() <= 2).collect()
}
