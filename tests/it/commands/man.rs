//! `ringlog man`.

use std::fs;

use crate::broker::directory;
use crate::fake_host::stdout_of;
use crate::program::ringlog;

#[test]
fn every_command_in_the_help_has_a_page() {
    let base = directory();
    let out = base.path().join("man/man1");
    stdout_of(ringlog().args(["man", "--out"]).arg(&out).output().unwrap());
    let page = |name: &str| fs::read_to_string(out.join(format!("{name}.1"))).expect(name);
    let help = stdout_of(ringlog().arg("--help").output().unwrap());
    let commands = help.lines().skip_while(|it| *it != "Commands:").skip(1);
    let commands = commands
        .take_while(|it| !it.is_empty())
        .filter(|it| !it.starts_with("   "));
    for command in commands.filter_map(|it| it.split_whitespace().next()) {
        assert!(command == "help" || page(&format!("ringlog-{command}")).contains(".SH NAME"));
    }
    let nested = page("ringlog-tune-apply").replace("\\-", "-");
    for text in [
        ".TH RINGLOG-TUNE-APPLY 1",
        "ringlog tune apply",
        "--dry-run",
    ] {
        assert!(nested.contains(text), "{text}: {nested}");
    }

    let failed = ringlog()
        .args(["man", "--out"])
        .arg(out.join("ringlog.1"))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&failed.stderr).contains("cannot create"));
}
