//! The open transactions.

use askama::Template;
use axum::response::Response;
use serde::Serialize;

use crate::clock::now_ms;
use crate::cluster::Transaction;
use crate::pages::shared;
use crate::web::{Context, Key, Result, Table, format};

#[derive(Template, Serialize)]
#[template(path = "brokers/transactions.html")]
struct TransactionsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    transactions: Table<Transaction>,
    /// Why the transactions cannot be listed. The JSON has an error status instead.
    #[serde(skip)]
    error: Option<String>,
}

impl TransactionsPage<'_> {
    fn open_seconds(&self, transaction: &Transaction) -> f64 {
        now_ms().saturating_sub(transaction.started_at).max(0) as f64 / 1000.0
    }

    fn timeout_seconds(&self, transaction: &Transaction) -> f64 {
        f64::from(transaction.timeout_ms) / 1000.0
    }
}

pub(super) async fn show(cx: Context) -> Result<Response> {
    let (mut open, error) = match cx.cluster.open_transactions().await {
        Ok(open) => (open, None),
        Err(error) if cx.is_api => return Err(error.into()),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let rights = &cx.cluster.rights;
    open.retain_mut(|it| {
        it.partitions.retain(|topic, _| rights.sees(topic));
        rights.sees_all() || !it.partitions.is_empty()
    });
    let transactions = Table::new(&cx, open, "started", |it, column| match column {
        "started" => Key::number(it.started_at),
        "state" => Key::Text(&it.state),
        _ => Key::Text(&it.transactional_id),
    });
    cx.render(&TransactionsPage {
        cx: &cx,
        transactions,
        error,
    })
}
