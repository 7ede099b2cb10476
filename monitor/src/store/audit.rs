//! The audit log.

use serde::Serialize;

use super::row::{Row, contains_pattern, sql};
use super::{Store, StoreError};

const COLUMNS: &str =
    "id, time_ms, user_name, address, cluster, action, target, detail, outcome, error";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// The change has started, but its result is not recorded.
    Unknown,
    Succeeded,
    Failed,
    Denied,
}

impl Outcome {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Outcome::Unknown => "unknown",
            Outcome::Succeeded => "succeeded",
            Outcome::Failed => "failed",
            Outcome::Denied => "denied",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct AuditEntry {
    pub(crate) id: i64,
    pub(crate) time_ms: i64,
    pub(crate) user: String,
    pub(crate) address: String,
    /// Empty for a change to the monitor itself.
    pub(crate) cluster: String,
    pub(crate) action: String,
    pub(crate) target: String,
    pub(crate) detail: String,
    pub(crate) outcome: Outcome,
    pub(crate) error: String,
}

fn entry(row: &Row) -> Result<AuditEntry, StoreError> {
    let outcome = row.text(8)?;
    let mut known = [Outcome::Succeeded, Outcome::Failed, Outcome::Denied].into_iter();
    Ok(AuditEntry {
        id: row.integer(0)?,
        time_ms: row.integer(1)?,
        user: row.text(2)?,
        address: row.text(3)?,
        cluster: row.text(4)?,
        action: row.text(5)?,
        target: row.text(6)?,
        detail: row.text(7)?,
        outcome: (known.find(|it| it.name() == outcome)).unwrap_or(Outcome::Unknown),
        error: row.text(9)?,
    })
}

impl Store {
    pub(crate) async fn add_audit_entry(&self, entry: &AuditEntry) -> Result<(), StoreError> {
        let insert = sql!(
            format!("INSERT INTO monitor_audit ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"),
            entry.id,
            entry.time_ms,
            &entry.user,
            &entry.address,
            &entry.cluster,
            &entry.action,
            &entry.target,
            &entry.detail,
            entry.outcome.name(),
            &entry.error,
        );
        self.execute(insert).await.map(drop)
    }

    pub(crate) async fn set_audit_outcome(
        &self,
        id: i64,
        outcome: Outcome,
        error: &str,
    ) -> Result<(), StoreError> {
        let text = "UPDATE monitor_audit SET outcome = ?, error = ? WHERE id = ?";
        (self.execute(sql!(text, outcome.name(), error, id)).await).map(drop)
    }

    /// Returns a page of the entries that contain `needle`, newest first, and their total number.
    pub(crate) async fn audit_entries(
        &self,
        needle: &str,
        offset: usize,
        limit: usize,
    ) -> Result<(Vec<AuditEntry>, usize), StoreError> {
        let searched = [
            "user_name",
            "cluster",
            "action",
            "target",
            "detail",
            "outcome",
        ];
        let tests = searched.map(|column| format!("LOWER({column}) LIKE ? ESCAPE '!'"));
        let from = format!("FROM monitor_audit WHERE {}", tests.join(" OR "));
        let mut count = sql!(format!("SELECT COUNT(*) {from}"));
        count.values = vec![(&contains_pattern(needle)).into(); searched.len()];
        let mut page = sql!(format!(
            "SELECT {COLUMNS} {from} ORDER BY id DESC LIMIT ? OFFSET ?"
        ));
        page.values = count.values.clone();
        page.values
            .extend([(limit as i64).into(), (offset as i64).into()]);
        let total = self.query(count).await?[0].integer(0)? as usize;
        let entries: Result<_, _> = self.query(page).await?.iter().map(entry).collect();
        Ok((entries?, total))
    }

    pub(crate) async fn expire_audit_entries(&self, before_ms: i64) -> Result<(), StoreError> {
        let delete = sql!("DELETE FROM monitor_audit WHERE time_ms < ?", before_ms);
        self.execute(delete).await.map(drop)
    }
}
