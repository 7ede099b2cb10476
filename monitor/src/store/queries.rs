//! Each user's recent SQL queries over topics.

use serde::Serialize;

use super::row::{Row, sql};
use super::{Store, StoreError, new_id};

const QUERIES_PER_USER: i64 = 100;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct SavedQuery {
    pub(crate) time_ms: i64,
    pub(crate) cluster: String,
    pub(crate) statement: String,
    pub(crate) row_count: i64,
    pub(crate) duration_ms: i64,
    /// Empty if the query succeeded.
    pub(crate) error: String,
}

fn saved_query(row: &Row) -> Result<SavedQuery, StoreError> {
    Ok(SavedQuery {
        time_ms: row.integer(0)?,
        cluster: row.text(1)?,
        statement: row.text(2)?,
        row_count: row.integer(3)?,
        duration_ms: row.integer(4)?,
        error: row.text(5)?,
    })
}

impl Store {
    /// Replaces an earlier run of the same statement, and keeps the user's newest 100 queries.
    pub(crate) async fn add_query(&self, user: &str, query: &SavedQuery) -> Result<(), StoreError> {
        let same = "DELETE FROM monitor_queries \
                    WHERE user_name = ? AND cluster = ? AND statement = ?";
        let insert = sql!(
            "INSERT INTO monitor_queries \
             (user_name, id, time_ms, cluster, statement, row_count, duration_ms, error) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            user,
            new_id(),
            query.time_ms,
            &query.cluster,
            &query.statement,
            query.row_count,
            query.duration_ms,
            &query.error,
        );
        // MySQL can read the table that it deletes from only through a derived table.
        let trim = "DELETE FROM monitor_queries WHERE user_name = ? AND id <= (SELECT id FROM \
                    (SELECT id FROM monitor_queries WHERE user_name = ? \
                    ORDER BY id DESC LIMIT 1 OFFSET ?) AS oldest)";
        self.execute_all(vec![
            sql!(same, user, &query.cluster, &query.statement),
            insert,
            sql!(trim, user, user, QUERIES_PER_USER),
        ])
        .await
    }

    /// Returns a user's queries on a cluster, newest first.
    pub(crate) async fn queries(
        &self,
        user: &str,
        cluster: &str,
    ) -> Result<Vec<SavedQuery>, StoreError> {
        let text = "SELECT time_ms, cluster, statement, row_count, duration_ms, error \
                    FROM monitor_queries WHERE user_name = ? AND cluster = ? ORDER BY id DESC";
        let rows = self.query(sql!(text, user, cluster)).await?;
        rows.iter().map(saved_query).collect()
    }
}
