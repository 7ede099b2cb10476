//! Lays out the code of `ringlog` and `bench` so that a request needs few address translations.
//!
//! The functions in `bench/hot-code.txt` go first and together. The segments are aligned to huge
//! pages, which `io::uring::huge_code` then asks for. A name that no longer exists is ignored;
//! `bench/list-hot-code` writes a new list.

#![allow(
    clippy::disallowed_methods,
    reason = "a build script, outside the determinism fence"
)]

use std::env::var;
use std::error::Error;
use std::path::Path;
use std::process::Command;

const HOT_CODE: &str = include_str!("bench/hot-code.txt");

fn main() -> Result<(), Box<dyn Error>> {
    // Cargo runs the script again when it has changed, and needs to watch no other file.
    println!("cargo::rerun-if-env-changed=RUSTC_LINKER");
    if var("OPT_LEVEL")? == "0" {
        return Ok(());
    }
    let out = var("OUT_DIR")?;
    let script = Path::new(&out).join("hot-code.ld");
    let section = |name| format!("*(.text.{name})\n");
    // With a profile, the compiler also marks the hot functions by a prefix.
    let sections: String = ["hot.*"]
        .into_iter()
        .chain(HOT_CODE.lines())
        .map(section)
        .collect();
    let text = format!("SECTIONS {{ .text.hot : {{\n{sections}}} }} INSERT BEFORE .text;\n");
    std::fs::write(&script, text)?;
    let arguments = [
        "-Wl,-z,max-page-size=0x200000,-z,separate-code".to_owned(),
        format!("-T{}", script.display()),
    ];
    if links(&arguments, Path::new(&out))? {
        for argument in arguments {
            println!("cargo::rustc-link-arg-bins={argument}");
        }
    } else {
        println!(
            "cargo::warning=this linker cannot order the code, so small requests cost more CPU \
             time; use lld or GNU ld"
        );
    }
    Ok(())
}

/// Returns whether an empty program links with `arguments`. gold and mold reject the script.
fn links(arguments: &[String], out: &Path) -> Result<bool, Box<dyn Error>> {
    let source = out.join("probe.rs");
    std::fs::write(&source, "fn main() {}\n")?;
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.arg(&source).arg("--out-dir").arg(out);
    rustc.args(["--target", &var("TARGET")?]);
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(arguments.iter().map(|it| format!("-Clink-arg={it}")));
    Ok(rustc.output()?.status.success())
}
