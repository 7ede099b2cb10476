//! `ringlog tune undo`.

use std::io::{self, ErrorKind, Write};
use std::path::Path;

use anyhow::{Result, ensure};

use super::apply::{say, unseen_plan};
use super::command::ConsentArgs;
use super::record::{Entry, RECORD, Record, RecordLock};
use super::tree::Tree;
use crate::terminal::output::Output;
use crate::terminal::text::write_table;

enum Step {
    Restore,
    /// Forget the entry without writing, for this reason.
    Skip(&'static str),
    Fail(io::Error),
}

/// Returns the setting's current value and what to do with it.
fn step(tree: &Tree, path: &Path, entry: &Entry) -> (String, Step) {
    let current = match tree.value(path) {
        Ok(current) => current,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return ("-".to_owned(), Step::Skip("no longer exists"));
        }
        Err(error) => return ("-".to_owned(), Step::Fail(error)),
    };
    let step = if current == entry.original {
        Step::Skip("already original")
    } else if entry.applied.contains(&current) {
        Step::Restore
    } else {
        Step::Skip("changed by someone else")
    };
    (current, step)
}

pub(super) fn run(tree: &Tree, consent: &ConsentArgs) -> Result<()> {
    let planned = Record::load(tree)?;
    if planned.was_outdated {
        say("The host has rebooted since `apply`, which reset the settings. Nothing to restore.");
    } else if planned.record.settings.is_empty() {
        say("Nothing to restore.");
        return Ok(());
    } else {
        print_plan(tree, &planned.record).map_err(unseen_plan)?;
    }
    if consent.dry_run || (!planned.was_outdated && !consent.proceed()?) {
        return Ok(());
    }
    let lock = RecordLock::take(tree)?;
    let mut record = Record::load(tree)?.record;
    ensure!(
        record == planned.record,
        "another `ringlog tune` has changed {RECORD}, so nothing was restored; retry"
    );
    let (total, mut restored_count) = (record.settings.len(), 0);
    record.settings.retain(|path, entry| {
        let outcome = match step(tree, path, entry).1 {
            Step::Restore => tree
                .set(path, &entry.original)
                .map(|()| restored_count += 1),
            Step::Skip(_) => Ok(()),
            Step::Fail(error) => Err(error),
        };
        let report = |error: &_| say(&format!("Cannot restore {}: {error}.", path.display()));
        outcome.inspect_err(report).is_err()
    });
    lock.store(&record)?;
    if total > 0 {
        say(&format!("Restored {restored_count} of {total} settings."));
    }
    ensure!(
        record.settings.is_empty(),
        "{} of {total} settings could not be restored and remain in {RECORD}; fix the causes \
         above and run `ringlog tune undo` again",
        record.settings.len()
    );
    Ok(())
}

fn print_plan(tree: &Tree, record: &Record) -> io::Result<()> {
    let rows = record.settings.iter().map(|(path, entry)| {
        let (current, step) = step(tree, path, entry);
        let action = match step {
            Step::Restore => "restore".to_owned(),
            Step::Skip(reason) => format!("skip: {reason}"),
            Step::Fail(error) => error.to_string(),
        };
        [
            path.display().to_string(),
            current,
            entry.original.clone(),
            action,
        ]
    });
    let mut out = Output::new();
    write_table(&mut out, ["SETTING", "CURRENT", "ORIGINAL", "ACTION"], rows)?;
    out.flush()
}
