//! Floors: a module imports only from lower ones.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::map::LAYERS;
use super::source::Source;

/// Returns the map's row for a top module of a crate: its own, or else that of the crate.
fn layer(crate_folder: &str, module: &str) -> Option<(&'static str, u8)> {
    let row = |name: &str| LAYERS.iter().copied().find(|it| it.0 == name);
    row(&format!("{crate_folder}/{module}")).or_else(|| row(crate_folder))
}

/// Imports of one file.
pub(super) fn check(source: &Source) -> Vec<Finding> {
    let mut findings = root_imports(source);
    let ["src", own_crate, module, ..] = Vec::from_iter(source.path.split('/'))[..] else {
        return findings;
    };
    let Some((own, own_floor)) = layer(own_crate, module) else {
        return findings;
    };
    for path in source.paths() {
        let named = path.segments[0].strip_prefix("ringlog_");
        let other_crate = named.map_or(own_crate.to_owned(), |it| it.replace('_', "-"));
        let module = top_module(&source.path, &path.segments);
        let Some((other, other_floor)) = module.and_then(|it| layer(&other_crate, it)) else {
            continue;
        };
        let for_test = source.is_test(path.position) && other == "io";
        if other == own || other_floor < own_floor || for_test {
            continue;
        }
        findings.push(Finding {
            path: source.path.clone(),
            line: source.line(path.position),
            text: format!(
                "`{own}` (floor {own_floor}) imports `{other}` (floor {other_floor}); import from \
                 lower floors only: move what both need down, or the caller up"
            ),
        });
    }
    findings
}

/// A module whose files and folders form no cycle: each imports only earlier ones.
pub(super) struct Order {
    pub(super) folder: &'static str,
    /// The file that holds the list.
    pub(super) listed_in: &'static str,
    /// Every file, without `.rs`, and every folder. `x.rs` and `x/` are one entry.
    pub(super) entries: &'static [&'static str],
    /// Types that refer to each other: an entry, and the one later name that it may import.
    pub(super) cycles: &'static [(&'static str, &'static str)],
    pub(super) exempts_tests: bool,
}

impl Order {
    /// Finds the entries that are unranked or stale, and the imports of later entries.
    pub(super) fn check(&self, sources: &[Source]) -> Vec<Finding> {
        let exports = self.exports(sources);
        let mut findings = Vec::new();
        let mut found = BTreeSet::new();
        for source in sources {
            let Some(own) = self.entry(&source.path) else {
                continue;
            };
            let is_new = found.insert(own);
            if self.rank(own).is_some() {
                findings.extend(self.later_imports(source, own, &exports));
            } else if is_new {
                findings.push(Finding {
                    path: source.path.clone(),
                    line: 1,
                    text: format!("`{own}` has no rank; add it to {}", self.listed_in),
                });
            }
        }
        for entry in self.entries {
            if !found.remove(entry) {
                findings.push(Finding {
                    path: self.listed_in.to_owned(),
                    line: 1,
                    text: format!("`{entry}` is listed twice, or is gone; remove it"),
                });
            }
        }
        findings
    }

    fn rank(&self, entry: &str) -> Option<usize> {
        self.entries.iter().position(|it| *it == entry)
    }

    /// Returns the entry that a file belongs to.
    fn entry<'a>(&self, path: &'a str) -> Option<&'a str> {
        let entry = path.strip_prefix(self.folder)?.split(['/', '.']).next()?;
        (entry != "mod").then_some(entry)
    }

    /// Returns the entry of each name that the folder's `mod.rs` imports.
    fn exports<'a>(&self, sources: &'a [Source]) -> BTreeMap<&'a str, &'a str> {
        let root = format!("{}mod.rs", self.folder);
        let mut exports = BTreeMap::new();
        for source in sources.iter().filter(|it| it.path == root) {
            for path in source.paths() {
                let segments = path.segments.strip_prefix(&["self"]);
                let [entry, .., name] = *segments.unwrap_or(&path.segments) else {
                    continue;
                };
                let mut words = source.code[path.position + name.len()..]
                    .split(|c: char| c.is_whitespace() || ",;}".contains(c))
                    .filter(|word| !word.is_empty());
                let alias = words.next().filter(|it| *it == "as").and(words.next());
                exports.insert(alias.unwrap_or(name), entry);
            }
        }
        exports
    }

    /// Returns the name in the folder's module that a path leads to.
    fn imported<'a>(&self, file: &str, segments: &[&'a str]) -> Option<&'a str> {
        if let ["crate", module, name, ..] = *segments {
            return (self.folder.ends_with(&format!("/{module}/"))).then_some(name);
        }
        let supers = segments.iter().take_while(|it| **it == "super").count();
        let parts = file[self.folder.len()..].split('/');
        let depth = parts.filter(|part| *part != "mod.rs").count();
        // An inline module adds a level, so there may be more of `super` than the file's depth.
        segments.get(supers).copied().filter(|_| supers >= depth)
    }

    fn later_imports(
        &self,
        source: &Source,
        own: &str,
        exports: &BTreeMap<&str, &str>,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut reported = BTreeSet::new();
        for path in source.paths() {
            let Some(name) = self.imported(&source.path, &path.segments) else {
                continue;
            };
            if self.cycles.contains(&(own, name)) {
                continue;
            }
            let is_test = source.is_test(path.position);
            let other = exports.get(name).copied().unwrap_or(name);
            let text = if name == "*" && !is_test {
                "import by name, so that the order can be checked".to_owned()
            } else if self.rank(other) > self.rank(own) && !(self.exempts_tests && is_test) {
                format!(
                    "`{own}` must follow `{other}` in {} to use it",
                    self.listed_in
                )
            } else {
                continue;
            };
            if reported.insert(other) {
                findings.push(Finding {
                    path: source.path.clone(),
                    line: source.line(path.position),
                    text,
                });
            }
        }
        findings
    }
}

/// The crate's top module that a path leads to, through `crate` or enough of `super`.
pub(super) fn top_module<'a>(file: &str, segments: &[&'a str]) -> Option<&'a str> {
    if segments[0] == "crate" || segments[0].starts_with("ringlog_") {
        return segments.get(1).copied();
    }
    let supers = segments
        .iter()
        .take_while(|segment| **segment == "super")
        .count();
    let parts = file.split('/').skip(2);
    let depth = parts
        .filter(|part| !["mod.rs", "lib.rs"].contains(part))
        .count();
    if supers > 0 && supers >= depth {
        segments.get(supers).copied()
    } else {
        None
    }
}

/// An import at a crate's root would let `crate::` lead into another crate.
fn root_imports(source: &Source) -> Vec<Finding> {
    let is_root = source.path.starts_with("src/") && source.path.ends_with("/lib.rs");
    let lines = (1..).zip(source.code.lines());
    let imports = lines.filter(|it| is_root && it.1.starts_with("use ringlog_"));
    let finding = |(line, _)| Finding {
        path: source.path.clone(),
        line,
        text: "import another crate's modules in the files that use them".to_owned(),
    };
    imports.map(finding).collect()
}
