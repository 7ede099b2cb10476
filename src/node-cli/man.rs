//! `ringlog man` and `bench man`: man pages generated from the command line's definition.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

// Not a doc comment, because clap would use it as the description of the command.
#[derive(Args, Clone, Debug)]
pub struct ManArgs {
    /// Directory for the pages, which is created if it is missing
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

impl ManArgs {
    /// Writes one section 1 page for `program` and one for each of its subcommands.
    pub fn write_pages(&self, program: Command) -> Result<()> {
        let out = &self.out;
        std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        let mut program = program.disable_help_subcommand(true);
        program.build();
        write_tree(&program, None, out)
    }
}

fn write_tree(command: &Command, parent: Option<&str>, out: &Path) -> Result<()> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let path = out.join(format!("{name}.1"));
    std::fs::write(&path, render(command, name, parent)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    let mut visible = command.get_subcommands().filter(|it| !it.is_hide_set());
    visible.try_for_each(|subcommand| write_tree(subcommand, Some(name), out))
}

fn render(command: &Command, name: &str, parent: Option<&str>) -> Result<Vec<u8>> {
    // The generator's own synopsis omits the values of options.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").to_owned();
    let mut page = Vec::new();
    Man::new(command.clone().override_usage(usage))
        .title(name.to_uppercase())
        // Without a date, builds are reproducible. An empty argument would shift the later ones.
        .date("\"\"")
        .source(concat!("Ringlog ", env!("CARGO_PKG_VERSION")))
        .manual("Ringlog Manual")
        .render(&mut page)?;
    let mut end = Roff::new();
    end.control("SH", ["SEE ALSO"]);
    match parent {
        Some(parent) => end.text([bold(parent), roman("(1)")]),
        None => end.text([roman(
            "The manual starts at README.md, which the Debian package installs in \
             /usr/share/doc/ringlog.",
        )]),
    };
    page.write_all(end.to_roff().as_bytes())?;
    Ok(page)
}
