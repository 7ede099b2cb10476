//! Floors: a module imports only from lower ones.

use super::Finding;
use super::map::LAYERS;
use super::source::Source;

fn floor(module: &str) -> Option<u8> {
    let row = LAYERS
        .iter()
        .find(|it| it.0.rsplit('/').next() == Some(module));
    row.map(|it| it.1)
}

/// The module of a file in `src/CRATE/MODULE/`.
fn module(path: &str) -> Option<&str> {
    let (_, in_crate) = path.strip_prefix("src/")?.split_once('/')?;
    Some(in_crate.split_once('/')?.0)
}

/// Imports of one file.
pub(super) fn check(source: &Source) -> Vec<Finding> {
    let Some(own) = module(&source.path) else {
        return root_imports(source);
    };
    let Some(own_floor) = floor(own) else {
        return Vec::new();
    };
    let mut findings = ordered_folders(source);
    for path in source.paths() {
        let Some(other) = top_module(&source.path, &path.segments) else {
            continue;
        };
        let Some(other_floor) = floor(other) else {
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

/// Folders that form no cycle: each uses only the earlier ones of its parent.
const ORDERS: [(&str, &[&str]); 2] = [
    (
        "src/broker/server/",
        &[
            "frame_buffer",
            "audit",
            "telemetry",
            "quotas",
            "moves",
            "handlers",
        ],
    ),
    (
        "src/storage/log/",
        &[
            "schedule",
            "index",
            "replay",
            "aborts",
            "read",
            "zero_copy",
            "recovery",
            "journal",
            "write",
            "space",
            "retention",
            "replica",
            "cleaner",
            "detach",
            "tests",
        ],
    ),
];

fn ordered_folders(source: &Source) -> Vec<Finding> {
    let Some((parent, order)) = ORDERS.iter().find(|it| source.path.starts_with(it.0)) else {
        return Vec::new();
    };
    let rank = |name: &str| order.iter().position(|it| *it == name);
    let Some((own, _)) = source.path[parent.len()..].split_once('/') else {
        return Vec::new();
    };
    let is_above = |other: &str| rank(other) > rank(own);
    let mut findings = Vec::new();
    for path in source.paths() {
        if let ["crate", module, other, ..] = path.segments[..]
            && parent.ends_with(&format!("/{module}/"))
            && is_above(other)
            && !(parent.ends_with("/log/") && source.is_test(path.position))
        {
            findings.push(Finding {
                path: source.path.clone(),
                line: source.line(path.position),
                text: format!("`{own}` must follow `{other}` in tests/tidy/floors.rs to use it"),
            });
        }
    }
    findings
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
    let depth = parts.filter(|part| *part != "mod.rs").count();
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
