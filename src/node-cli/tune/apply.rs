//! `ringlog tune apply`.

use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use nix::libc;

use super::command::ConsentArgs;
use super::finding::{Change, Finding, Status};
use super::record::{Entry, RECORD, Record, RecordLock};
use super::tree::Tree;
use crate::terminal::escapes::escape_control;
use crate::terminal::output::Output;
use crate::terminal::text::write_table;

pub(super) fn run(tree: &Tree, findings: &[Finding], consent: &ConsentArgs) -> Result<()> {
    let changes: Vec<&Change> = findings.iter().flat_map(|it| &it.changes).collect();
    print_plan(findings).map_err(unseen_plan)?;
    if changes.is_empty() || !consent.proceed()? {
        return Ok(());
    }
    let lock = RecordLock::take(tree)?;
    let mut record = Record::load(tree)?.record;
    for change in &changes {
        // Read again, because the prompt may have waited for a long time.
        let original = tree.value(&change.path).context("nothing was changed")?;
        let entry = record.settings.entry(change.path.clone());
        let entry = entry.or_insert_with(|| Entry {
            original,
            applied: Default::default(),
        });
        entry.applied.insert(change.to.clone());
    }
    lock.store(&record).context("nothing was changed")?;
    let (mut changed_count, mut failed_count) = (0, 0);
    for Change { path, to, .. } in &changes {
        let name = path.display();
        match tree.set(path, to) {
            Ok(()) => changed_count += 1,
            Err(error) if is_managed_interrupt(path, &error) => {
                say(&format!(
                    "Skipped {name}: the kernel manages this interrupt."
                ));
            }
            Err(error) => {
                say(&format!("Cannot set {name} to {to}: {error}."));
                failed_count += 1;
            }
        }
    }
    let total = changes.len();
    say(&format!(
        "Changed {changed_count} of {total} settings until the next reboot. `ringlog tune undo` \
         restores them from {RECORD}."
    ));
    ensure!(
        failed_count == 0,
        "{failed_count} of {total} settings could not be changed; fix the causes above and run \
         `ringlog tune apply` again"
    );
    Ok(())
}

/// Prints a line, and ignores errors so that a closed pipe does not interrupt the changes.
pub(super) fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{}", escape_control(line));
}

/// Replaces the error, because the program treats a closed pipe as success.
pub(super) fn unseen_plan(error: io::Error) -> anyhow::Error {
    anyhow::anyhow!("cannot print the plan, so nothing was changed: {error}")
}

/// Depending on its version, the kernel rejects the write with EIO or EPERM.
fn is_managed_interrupt(path: &Path, error: &io::Error) -> bool {
    path.starts_with("/proc/irq") && matches!(error.raw_os_error(), Some(libc::EIO | libc::EPERM))
}

fn print_plan(findings: &[Finding]) -> io::Result<()> {
    let mut out = Output::new();
    let mut is_empty = true;
    for finding in findings.iter().filter(|it| !it.changes.is_empty()) {
        writeln!(out, "{}: {}", finding.check, finding.reason)?;
        let rows = finding.changes.iter();
        let rows = rows.map(|it| {
            [
                it.path.display().to_string(),
                it.from.clone(),
                it.to.clone(),
            ]
        });
        write_table(&mut out, ["SETTING", "FROM", "TO"], rows)?;
        writeln!(out)?;
        is_empty = false;
    }
    if is_empty {
        writeln!(out, "Nothing to change.")?;
    }
    for (status, what) in [
        (Status::Manual, "Needs manual action"),
        (Status::Unknown, "Cannot be read"),
    ] {
        let checks = findings.iter().filter(|it| it.status == status);
        let mut checks: Vec<&str> = checks.map(|it| it.check).collect();
        checks.sort_unstable();
        checks.dedup();
        if !checks.is_empty() {
            writeln!(
                out,
                "{what} (see `ringlog tune check`): {}",
                checks.join(", ")
            )?;
        }
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rejection_of_an_affinity_counts_as_a_managed_interrupt() {
        let is_managed =
            |path, code| is_managed_interrupt(Path::new(path), &io::Error::from_raw_os_error(code));
        assert!(is_managed("/proc/irq/40/smp_affinity_list", libc::EIO));
        assert!(is_managed("/proc/irq/40/smp_affinity_list", libc::EPERM));
        assert!(!is_managed("/proc/irq/40/smp_affinity_list", libc::EACCES));
        assert!(!is_managed("/proc/sys/vm/swappiness", libc::EPERM));
    }
}
