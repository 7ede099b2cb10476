//! The mirrors that copy topics from other clusters.

use askama::Template;
use axum::response::Response;
use ringlog_client::client::Admin;
use ringlog_protocol::{MirrorPartitionView, MirrorView};
use serde::Serialize;

use crate::web::{Context, Key, Result, Table, format};

#[derive(Template, Serialize)]
#[template(path = "brokers/mirrors.html")]
struct MirrorsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    mirrors: Vec<Mirror>,
    partitions: Table<Partition>,
    /// Why the mirrors cannot be listed. The JSON has an error status instead.
    #[serde(skip)]
    error: Option<String>,
}

#[derive(Serialize)]
struct Mirror {
    name: String,
    phase: String,
    source: String,
    /// `None` if the lag of any partition is unknown.
    lag_records: Option<u64>,
    lag_ms: Option<u64>,
    offsets_age_ms: Option<u64>,
    problems: Vec<String>,
}

impl Mirror {
    fn new(view: &MirrorView) -> Mirror {
        let partitions = || view.partitions.iter();
        Mirror {
            name: view.name.clone(),
            phase: view.phase.clone(),
            source: view.spec.bootstrap_servers.clone(),
            lag_records: partitions().map(|it| it.lag_records).sum(),
            lag_ms: partitions().try_fold(0_u64, |most, it| Some(most.max(it.lag_ms?))),
            offsets_age_ms: view.offsets_age_ms,
            problems: view.problems.clone(),
        }
    }
}

#[derive(Serialize)]
struct Partition {
    mirror: String,
    #[serde(flatten)]
    copy: MirrorPartitionView,
}

impl Partition {
    fn severity(&self) -> usize {
        match self.copy.state.as_str() {
            "stopped" => 3,
            "retrying" | "unknown" => 2,
            "copying" => 0,
            _ => 1,
        }
    }

    fn tone(&self) -> &'static str {
        ["ok", "info", "warn", "bad"][self.severity()]
    }
}

impl MirrorsPage<'_> {
    fn age(&self, ms: impl format::Number) -> String {
        format::duration(ms.value().map(|it| it / 1000.0))
    }
}

pub(super) async fn show(cx: Context) -> Result<Response> {
    let asked = cx
        .cluster
        .admin(async |admin: Admin| admin.describe_mirrors().await);
    let (mut views, error) = match asked.await {
        Ok(views) => (views.unwrap_or_default(), None),
        Err(error) if cx.is_api => return Err(error.into()),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let rights = &cx.cluster.rights;
    if !rights.sees_all() {
        views.retain_mut(|view| {
            // Problems and the source's errors can name hidden topics.
            view.problems.clear();
            view.partitions.retain_mut(|it| {
                it.reason.take_if(|_| it.remedy.is_none());
                rights.sees(&it.topic)
            });
            !view.partitions.is_empty()
        });
    }
    let mirrors = views.iter().map(Mirror::new).collect();
    let rows = views.into_iter().flat_map(|view| {
        view.partitions.into_iter().map(move |copy| Partition {
            mirror: view.name.clone(),
            copy,
        })
    });
    let partitions = Table::new(
        &cx,
        rows.collect(),
        "-state",
        |it: &Partition, column| match column {
            "state" => Key::number(it.severity()),
            "lag" => Key::number(it.copy.lag_records),
            "behind" => Key::number(it.copy.lag_ms),
            "mirror" => Key::Text(&it.mirror),
            _ => Key::Text(&it.copy.topic),
        },
    );
    cx.render(&MirrorsPage {
        cx: &cx,
        mirrors,
        partitions,
        error,
    })
}
