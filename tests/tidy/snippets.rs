//! Every rule goes red on a breach, and only there.

use super::source::Source;
use super::{Finding, documents, floors, rules};

fn findings(path: &str, text: &str) -> Vec<Finding> {
    let source = Source::new(path, text);
    let mut findings = rules::check(&source);
    findings.extend(floors::check(&source));
    findings
}

/// `text` breaks one rule, at `line`, and the message contains `says`.
fn red(path: &str, text: &str, line: usize, says: &str) {
    let found = findings(path, text);
    assert_eq!(found.len(), 1, "{path}: {text}\n{found:?}");
    assert_eq!(found[0].line, line, "{path}: {text}\n{found:?}");
    assert!(found[0].to_string().contains(says), "{found:?}");
}

fn green(path: &str, text: &str) {
    assert_eq!(findings(path, text), [], "{path}: {text}");
}

#[test]
fn imports_lead_down() {
    let red_imports = [
        (
            "src/storage/log/a.rs",
            "//! x\nuse ringlog_broker::shard::A;\n",
        ),
        (
            "src/storage/log/a.rs",
            "//! x\nuse ringlog_client::client::A;\n",
        ),
        (
            "src/storage/log/a.rs",
            "//! x\nuse crate::{log::B, inspect::A};\n",
        ),
        (
            "src/broker/shard/a.rs",
            "//! x\nfn f(a: crate::server::A) {}\n",
        ),
        (
            "src/storage/log/a/b.rs",
            "//! x\nuse super::super::super::inspect::run;\n",
        ),
        (
            "src/storage/log/mod.rs",
            "//! x\nuse super::inspect::run;\n",
        ),
        (
            "src/protocol/types/a.rs",
            "//! x\n#[cfg(test)]\nmod tests { use crate::Api; }\n",
        ),
        ("src/config/a.rs", "//! x\nuse super::security::A;\n"),
        ("src/log-state/a.rs", "//! x\nuse ringlog_node_cli::A;\n"),
    ];
    for (path, text) in red_imports {
        let line = if text.contains("cfg(test)") { 3 } else { 2 };
        red(path, text, line, "lower floors only");
    }
    green(
        "src/storage/log/a.rs",
        "//! x\nuse ringlog_io::{Disk, File};\nuse crate::log::b::C;\n",
    );
    green("src/storage/log/a.rs", "//! x\nuse super::inspect;\n");
    green(
        "src/storage/log/a.rs",
        "//! crate::inspect\n// crate::inspect\nconst A: &str = \"crate::inspect\";\n",
    );
    green(
        "src/protocol/batch/a.rs",
        "//! x\n#[cfg(test)]\nmod tests { use ringlog_io::sim::Simulation; }\n",
    );
    green(
        "src/protocol/batch/a/tests.rs",
        "use ringlog_io::sim::Simulation;\n",
    );
    green(
        "src/cli/a.rs",
        "//! x\nuse ringlog_broker::server::Server;\n",
    );
    green("src/main.rs", "//! x\nuse ringlog_cli::run;\n");
}

#[test]
fn imports_name_their_crate() {
    let text = "//! x\nuse ringlog_protocol::types;\n";
    red("src/storage/lib.rs", text, 2, "in the files that use them");
    green("src/storage/log/a.rs", text);
    red(
        "src/storage/log/a.rs",
        "//! x\nuse ringlog_io::http;\n",
        2,
        "lower floors only",
    );
}

#[test]
fn sizes_are_limited() {
    let long_file = format!("//! x\n{}", "\n".repeat(800));
    red("src/storage/log/a.rs", &long_file, 801, "split the file");
    let wide = format!("//! {}\n", "x".repeat(97));
    red("src/storage/log/a.rs", &wide, 1, "wrap the line");
    green("src/storage/log/a.rs", &format!("//! {}\n", "x".repeat(96)));
    green(
        "src/storage/log/a.rs",
        &format!("//! https://{}\n", "x".repeat(97)),
    );

    let function =
        |lines: usize| format!("//! x\nfn f(a: [u8; 3]) {{{}}}\n", "\n".repeat(lines - 1));
    red("src/storage/log/a.rs", &function(71), 2, "`f` has 71 lines");
    red("bench/src/a.rs", &function(71), 2, "`f` has 71 lines");
    green("src/storage/log/a.rs", &function(70));
    let braces = format!(
        "fn f() {{ let a = \"{{\"; let b = '{{'; /* {{ */ }}\n{}",
        "\n".repeat(80)
    );
    green("src/storage/log/a.rs", &format!("//! x\n{braces}"));
    green(
        "src/storage/log/a.rs",
        &format!("//! x\ntrait T {{ fn f();{}}}\n", "\n".repeat(80)),
    );
}

#[test]
fn names_say_something() {
    red(
        "src/storage/log/utils.rs",
        "//! x\n",
        1,
        "`utils.rs` says nothing",
    );
    red("src/common/a.rs", "//! x\n", 1, "`common` says nothing");
    red(
        "src/storage/log/a.rs",
        "//! x\nstruct LogManager;\n",
        2,
        "`LogManager`",
    );
    red(
        "src/storage/log/a.rs",
        "//! x\ntrait DiskImpl {}\n",
        2,
        "`DiskImpl`",
    );
    red(
        "src/storage/log/a.rs",
        "//! x\nmod helpers;\n",
        2,
        "`helpers`",
    );
    green(
        "src/storage/log/a.rs",
        "//! x\nstruct Managers;\nimpl Managers {}\n",
    );
}

#[test]
fn files_say_what_they_are() {
    red("src/storage/log/a.rs", "fn f() {}\n", 1, "no `//!`");
    green("src/storage/log/a.rs", "#![allow(dead_code)]\n\n//! x\n");
    green("src/storage/log/a/tests.rs", "fn f() {}\n");
}

#[test]
fn mod_rs_is_a_map() {
    red(
        "src/storage/log/mod.rs",
        "//! x\nmod a;\nfn f() {}\n",
        3,
        "move the code",
    );
    red(
        "src/storage/log/mod.rs",
        "//! x\nmod a { }\n",
        2,
        "move the code",
    );
    red(
        "src/protocol/lib.rs",
        "//! x\npub const A: u8 = 1;\n",
        2,
        "move the code",
    );
    green(
        "src/storage/log/mod.rs",
        "//! x\n#![warn(x)]\nmod a;\n#[cfg(test)]\nmod tests;\npub(crate) mod c;\n\
         pub use a::{B, C};\npub(in crate::log) use c::*;\n",
    );
    green("src/lib.rs", "//! x\npub mod a { pub use b::C; }\n");
    red(
        "src/lib.rs",
        "//! x\npub mod a { fn f() {} }\n",
        2,
        "move the code",
    );
    green(
        "src/broker/server/handlers/mod.rs",
        "//! x\nfn dispatch() {}\n",
    );
}

#[test]
fn the_fence_holds() {
    let breaches = [
        ("use std::fs::File;", "use its Disk"),
        ("use std::{fmt, fs};", "use its Disk"),
        ("fn f() { std::fs::read(\"a\"); }", "use its Disk"),
        ("use std::thread;", "tasks and timers"),
        ("fn f() { std::thread::sleep(d); }", "tasks and timers"),
        ("fn f() { Instant::now(); }", "Clock"),
        ("fn f() { std::time::SystemTime::now(); }", "Clock"),
        ("use std::collections::{BTreeMap, HashMap};", "BTreeMap"),
        ("use std::collections::HashSet;", "BTreeMap"),
        ("thread_local! { static A: u8 = 1; }", "pass a handle"),
        ("fn f() { futures::select! { } }", "waited for"),
    ];
    for (code, says) in breaches {
        let text = format!("//! x\n{code}\n");
        red("src/storage/log/a.rs", &text, 2, says);
        red("src/protocol/batch/a.rs", &text, 2, says);
        green("src/io/uring/a.rs", &text);
        green("src/cli/a.rs", &text);
        green("src/main.rs", &text);
        green("src/storage/log/a/tests.rs", &text);
        green("tests/it/a.rs", &text);
    }
    green(
        "src/storage/log/a.rs",
        "//! x\nuse std::time::{Duration, Instant};\nfn f(select: A) {}\n",
    );
    green(
        "src/protocol/types/hash.rs",
        "//! x\nuse std::collections::HashMap;\n",
    );
    red(
        "src/storage/log/a.rs",
        "//! x\nuse glommio::io::DmaFile;\n",
        2,
        "only src/io/uring",
    );
    red(
        "bench/src/a.rs",
        "use glommio::spawn_local;\n",
        1,
        "only src/io/uring",
    );
    red(
        "src/io/sim/a.rs",
        "//! x\nuse glommio::io::DmaFile;\n",
        2,
        "only src/io/uring",
    );
    red(
        "src/storage/log/a.rs",
        "//! x\nuse ringlog_io::sim::Disk;\n",
        2,
        "both sides",
    );
    red(
        "src/broker/server/a.rs",
        "//! x\nuse ringlog_io::{uring::Ring, Net};\n",
        2,
        "both sides",
    );
}

#[test]
fn links_lead_somewhere() {
    let anchors_of = |path: &str| {
        matches!(path, "README.md" | "docs/a.md").then(|| documents::anchors("# Part"))
    };
    let good = "[a](a.md) [b](../README.md#part) [c](https://x.y/z) [d](#here) `[e](f)`\n\
                ```\n[g](h)\n```\n## Here\n";
    assert_eq!(documents::check("docs/b.md", good, anchors_of), []);
    for bad in [
        "x\n[a](b.md)",
        "# Here\n[a](a.md#here)",
        "# Here\n[a](#part)",
        "x\n[a](../../README.md)",
        "x\n[a](docs/a.md \"title\")",
    ] {
        let found = documents::check("docs/b.md", bad, anchors_of);
        assert_eq!(found.len(), 1, "{bad}");
        assert_eq!(found[0].line, 2);
    }
}

#[test]
fn anchors_are_derived_from_headings() {
    let text = "# Rule 3: Kafka's `/io_uring`\n## Limits\n```\n# comment\n```\n#1\n### Limits\n";
    let expected = ["rule-3-kafkas-io_uring", "limits", "limits-1"];
    assert_eq!(documents::anchors(text), expected);
}

#[test]
fn nothing_is_left_unfinished() {
    for mark in [concat!("TO", "DO"), concat!("FIX", "ME")] {
        let found =
            documents::check_unfinished("src/storage/log/a.rs", &format!("x\n// {mark}: later"));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].line, 2);
    }
    let harmless = concat!("TO", "DO_LIST and me", "tho", "d");
    assert_eq!(documents::check_unfinished("a.md", harmless), []);
}

#[test]
fn literals_and_comments_are_blanked() {
    let text = "a r#\"b \" c\"# d 'e' '\\'' '\\u{1}' &'f b\"g\" // h\n\
                /* i /* j */ k */ l \"\\\" m\" n r#o";
    let source = Source::new("src/storage/log/a.rs", text);
    assert_eq!(source.code.len(), text.len());
    let left: Vec<&str> = source.code.split_whitespace().collect();
    assert_eq!(left, ["a", "d", "&'f", "b", "l", "n", "r#o"]);
}

#[test]
fn the_product_uses_only_the_complete_error_codes() {
    for line in [
        "use crate::types::{ErrorCode, Offset};",
        "use kafka_protocol::ResponseError::*;",
        "use kafka_protocol::error::ResponseError as Code;",
        "fn f(code: ringlog::types::ErrorCode) {}",
    ] {
        let text = format!("//! x\n{line}\n");
        for path in [
            "src/storage/log/a.rs",
            "src/storage/log/tests.rs",
            "monitor/src/a.rs",
        ] {
            red(path, &text, 2, "use `KafkaErrorCode`");
        }
        green("src/protocol/batch/error.rs", &text);
        green("tests/it/a.rs", &text);
    }
    green("monitor/src/a.rs", "use rusqlite::ErrorCode;\n");
}

#[test]
fn log_targets_do_not_name_crates() {
    let text = "//! x\nfn f() { tracing::warn!(); }\n";
    red("src/storage/log/a.rs", text, 2, "use `logging::warn!`");
    green("bench/src/a.rs", text);
}

/// Checks `file` in a module with the entries `low` and `high`, each of which exports a name.
fn order_findings(exempts_tests: bool, file: &str, text: &str) -> Vec<String> {
    let order = floors::Order {
        folder: "src/storage/log/",
        listed_in: "order.rs",
        entries: &["low", "high"],
        cycles: &[("low", "Owner")],
        exempts_tests,
    };
    let exports = "pub use high::{a::High, B as Renamed, Owner};\npub use low::Low;\n";
    let sources = [
        Source::new("src/storage/log/mod.rs", exports),
        Source::new("src/storage/log/low.rs", ""),
        Source::new(&format!("src/storage/log/{file}"), text),
        Source::new("src/storage/log/high/mod.rs", ""),
    ];
    let findings = order.check(&sources).into_iter();
    findings.map(|it| it.text).collect()
}

#[test]
fn an_entry_imports_only_earlier_ones() {
    let red_imports = [
        ("low.rs", "use crate::log::high::A;"),
        ("low.rs", "use crate::log::{Low, High};"),
        ("low.rs", "use super::Renamed;"),
        ("low.rs", "fn f() { super::high::f(); }"),
        (
            "low.rs",
            "#[cfg(test)]\nmod tests { use super::super::High; }",
        ),
        ("low/mod.rs", "use super::High;"),
        ("low/a.rs", "use super::super::high;"),
    ];
    for (file, text) in red_imports {
        let expected = ["`low` must follow `high` in order.rs to use it"];
        assert_eq!(order_findings(false, file, text), expected, "{text}");
    }
    let green_imports = [
        ("high/a.rs", "use crate::log::{High, Low, low::A};"),
        ("low.rs", "use super::Owner;"),
        ("low/a.rs", "use super::high;"),
        ("low.rs", "use crate::remote::high;"),
        ("low/tests.rs", "use crate::log::High;"),
    ];
    for (file, text) in green_imports {
        assert_eq!(order_findings(true, file, text), [""; 0], "{text}");
    }
    let expected = ["import by name, so that the order can be checked"];
    assert_eq!(order_findings(true, "low.rs", "use super::*;"), expected);
}

#[test]
fn an_order_lists_exactly_the_entries_of_its_module() {
    for file in ["new.rs", "new/a.rs"] {
        let expected = ["`new` has no rank; add it to order.rs"];
        assert_eq!(order_findings(true, file, ""), expected);
    }
    let order = floors::Order {
        folder: "src/storage/log/",
        listed_in: "order.rs",
        entries: &["twice", "gone", "twice"],
        cycles: &[],
        exempts_tests: true,
    };
    let found = order.check(&[Source::new("src/storage/log/twice.rs", "")]);
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(
        found[0]
            .text
            .starts_with("`gone` is listed twice, or is gone")
    );
    assert!(found[1].text.starts_with("`twice` is listed twice"));
}
