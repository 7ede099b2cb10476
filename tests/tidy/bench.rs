//! The layers of `bench`: a module imports only those above it in the table of its `main.rs`.

use super::Finding;
use super::floors::top_module;
use super::source::Source;

const DIRECTORY: &str = "bench/src/";
const MAIN: &str = "bench/src/main.rs";

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let main = sources.iter().find(|it| it.path == MAIN).expect(MAIN);
    let rows = main.raw.lines().filter_map(|it| it.strip_prefix("//! | `"));
    let layers = Vec::from_iter(rows.filter_map(|it| it.split('`').next()));
    let modules = sources.iter().filter(|it| it.path != MAIN);
    modules.flat_map(|it| imports(it, &layers)).collect()
}

fn imports(source: &Source, layers: &[&str]) -> Vec<Finding> {
    let Some(path) = source.path.strip_prefix(DIRECTORY) else {
        return Vec::new();
    };
    let own = path.split(['/', '.']).next().unwrap_or_default();
    let rank = |name: &str| layers.iter().position(|it| *it == name);
    let finding = |line, text| Finding {
        path: source.path.clone(),
        line,
        text,
    };
    if rank(own).is_none() {
        return vec![finding(1, format!("add `{own}` to the table in {MAIN}"))];
    }
    let mut findings = Vec::new();
    for path in source.paths() {
        // The libraries have modules with the same names.
        let is_checked = matches!(path.segments[0], "crate" | "super");
        if let Some(other) = top_module(&source.path, &path.segments).filter(|_| is_checked)
            && rank(other).is_none_or(|it| Some(it) > rank(own))
            && !source.is_test(path.position)
        {
            let text = format!(
                "`{own}` imports `{other}`, which does not precede it in {MAIN}; move what both \
                 need to an earlier module"
            );
            findings.push(finding(source.line(path.position), text));
        }
    }
    findings
}

#[test]
fn only_an_import_of_a_later_layer_is_reported() {
    let lines = |path: &str, text: &str| {
        let main = Source::new(MAIN, "//! | `load` | x |\n//! | `output` | y |\n");
        let found = check(&[main, Source::new(&format!("{DIRECTORY}{path}"), text)]);
        Vec::from_iter(found.iter().map(|it| it.line))
    };
    for (path, text) in [
        ("load.rs", "use crate::output::A;"),
        ("load.rs", "use super::output::A;"),
        ("load/a.rs", "use crate::{load::A, output::B};"),
        ("load/a.rs", "fn f() { super::super::output::g() }"),
        ("load/a.rs", "use crate::ItemOfMain;"),
        ("unlisted/mod.rs", ""),
    ] {
        assert_eq!(lines(path, text), [1], "{path}: {text}");
    }
    for (path, text) in [
        ("output/a.rs", "use crate::{load::A, output::B};"),
        ("load/a.rs", "use super::output::A;"),
        ("load/a.rs", "use ringlog_client::output::A;"),
        ("load/a/tests.rs", "use crate::output::A;"),
    ] {
        assert!(lines(path, text).is_empty(), "{path}: {text}");
    }
}
