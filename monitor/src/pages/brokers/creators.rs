//! The clients that create the most producers, transactional IDs, groups and handshakes.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use serde::Serialize;

use crate::history::{self, Creator};
use crate::web::{Context, Key, Result, Table, format};

#[derive(Template, Serialize)]
#[template(path = "brokers/creators.html")]
struct CreatorsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    creators: Table<Creator>,
    /// Why a broker's rows are missing, by its ID.
    errors: BTreeMap<String, String>,
}

impl CreatorsPage<'_> {
    /// Translates a kind or an attribute. One that only a newer broker knows keeps its name.
    fn label(&self, name: &str) -> String {
        let key = format!("cluster.creators_{name}");
        let text = self.cx.t(&key);
        if text == key { name.to_owned() } else { text }
    }
}

pub(super) async fn show(cx: Context) -> Result<Response> {
    let nodes = cx.app.history(&cx.cluster).nodes();
    let (rows, errors) = history::creators(&nodes).await;
    let creators = Table::new(&cx, rows, "-count", |it, column| match column {
        "count" => Key::number(it.count),
        "kind" => Key::Text(&it.kind),
        "by" => Key::Text(&it.by),
        _ => Key::Text(&it.name),
    });
    cx.render(&CreatorsPage {
        cx: &cx,
        creators,
        errors,
    })
}
