//! The client quotas of a cluster.

use std::collections::BTreeMap;

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use ringlog_client::client::{Admin, ClientQuota, QuotaEntity, QuotaFilter, QuotaName};
use ringlog_node_cli::names::{self, Parse};
use serde::{Deserialize, Serialize};

use super::routes::{CHANGES, Frame, call, parsed, wait_until};
use crate::pages::version::{check_version, version_of};
use crate::web::{Context, Error, Input, Key, Result, Table, format};

const PATH: &str = "/security/quotas";

/// Stands for the default user, client ID or IP address, as in the output of Kafka's tools.
const DEFAULT: &str = "<default>";

/// The quotas that have a column and a form field.
const KEYS: [&str; 3] = [
    ClientQuota::PRODUCER_BYTE_RATE,
    ClientQuota::CONSUMER_BYTE_RATE,
    ClientQuota::REQUEST_PERCENTAGE,
];

/// A key with its new value, or `None` to remove it.
type Change = (String, Option<f64>);

#[derive(Serialize)]
struct QuotaRow {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    values: BTreeMap<String, f64>,
    /// Such as `user=alice, client-id=<default>`.
    #[serde(skip)]
    entity: String,
    /// Whether the form would correct or reject a name, so that it probably applies to nobody.
    #[serde(skip)]
    is_doubtful: bool,
}

impl QuotaRow {
    fn new(quota: ClientQuota) -> QuotaRow {
        let text = |name: &Option<QuotaName>| name.as_ref().map(QuotaName::to_string);
        let is_doubtful = |name: &Option<QuotaName>, parse: Parse| {
            name.as_ref()
                .is_some_and(|it| names::quota_name(&it.to_string(), parse).as_ref() != Ok(it))
        };
        QuotaRow {
            is_doubtful: is_doubtful(&quota.entity.user, names::user_name)
                || is_doubtful(&quota.entity.client_id, names::name),
            user: text(&quota.entity.user),
            client_id: text(&quota.entity.client_id),
            ip: text(&quota.entity.ip),
            entity: names::shown_entity(&quota.entity),
            values: quota.values,
        }
    }

    fn version(&self) -> String {
        version_of(&self.values)
    }

    fn value(&self, key: &str) -> Option<f64> {
        self.values.get(key).copied()
    }

    /// Returns a value for a form field.
    fn field(&self, key: &str) -> String {
        self.value(key).map(|it| it.to_string()).unwrap_or_default()
    }

    fn request_share(&self) -> String {
        let percent = self.value(ClientQuota::REQUEST_PERCENTAGE);
        percent.map_or("–".to_owned(), |percent| format!("{percent}%"))
    }

    /// Returns the quotas without a column, such as Kafka's `controller_mutation_rate`.
    fn others(&self) -> String {
        let others = self.values.iter();
        let others = others.filter(|it| !KEYS.contains(&it.0.as_str()));
        let others: Vec<String> = others.map(|it| format!("{}={}", it.0, it.1)).collect();
        others.join(", ")
    }
}

#[derive(Template, Serialize)]
#[template(path = "security/quotas.html")]
struct QuotasPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    #[serde(flatten)]
    frame: Frame,
    quotas: Table<QuotaRow>,
}

async fn describe(cx: &Context, filter: QuotaFilter) -> Result<Vec<ClientQuota>> {
    call(cx, async move |admin: Admin| {
        admin.describe_client_quotas(&filter).await
    })
    .await
}

pub(super) async fn list(cx: Context) -> Result<Response> {
    let (frame, quotas) = Frame::around(&cx, describe(&cx, QuotaFilter::default()).await)?;
    let rows: Vec<QuotaRow> = quotas.into_iter().map(QuotaRow::new).collect();
    let quotas = Table::new(&cx, rows, "user", |row, column| match column {
        "user" => Key::Text(row.user.as_deref().unwrap_or_default()),
        "client_id" => Key::Text(row.client_id.as_deref().unwrap_or_default()),
        key if KEYS.contains(&key) => Key::Number(row.value(key)),
        _ => Key::Text(&row.entity),
    });
    cx.render(&QuotasPage {
        cx: &cx,
        frame,
        quotas,
    })
}

#[derive(Deserialize)]
pub(super) struct QuotaForm {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    producer_byte_rate: Option<f64>,
    consumer_byte_rate: Option<f64>,
    request_percentage: Option<f64>,
    /// Whether a quota without a value is removed. Otherwise it stays unchanged.
    #[serde(default)]
    replace: bool,
    /// Whether limits that exist are kept, unless `overwrite` is set too. The form "Add" sets it.
    #[serde(default)]
    is_new: bool,
    #[serde(default)]
    overwrite: bool,
    /// Of the listed quota that the form edits.
    version: Option<String>,
}

impl QuotaForm {
    /// Returns the entity with its names as listed, so that any existing one can be selected.
    fn listed_entity(&self) -> Result<QuotaEntity> {
        self.entity(|text| Ok(text), |text| Ok(text))
    }

    fn entity(&self, user: Parse, other: Parse) -> Result<QuotaEntity> {
        let name = |field: &str, text: &Option<String>, parse: Parse| {
            let name = text.as_deref().map(|it| names::quota_name(it, parse));
            parsed(field, name.transpose())
        };
        let mut entity = QuotaEntity::new(
            name("user", &self.user, user)?,
            name("client_id", &self.client_id, other)?,
        );
        entity.ip = name("ip", &self.ip, other)?;
        if entity == QuotaEntity::default() {
            Err(Error::invalid("security.entity_rule").at("user"))
        } else {
            Ok(entity)
        }
    }

    fn changes(&self) -> Result<Vec<Change>> {
        let values = [
            self.producer_byte_rate,
            self.consumer_byte_rate,
            self.request_percentage,
        ];
        let invalid = |key: &str| Error::invalid("security.values_rule").at(key);
        let mut changes = Vec::new();
        for (key, value) in KEYS.into_iter().zip(values) {
            let is_valid = |it: f64| {
                it.is_finite()
                    && it > 0.0
                    && (it.fract() == 0.0 || key == ClientQuota::REQUEST_PERCENTAGE)
            };
            if !value.is_none_or(is_valid) {
                return Err(invalid(key));
            }
            if self.replace || value.is_some() {
                changes.push((key.to_owned(), value));
            }
        }
        if changes.is_empty() {
            return Err(invalid(KEYS[0]));
        }
        Ok(changes)
    }
}

/// Returns no values for an entity without quotas.
async fn values_of(cx: &Context, entity: &QuotaEntity) -> Result<BTreeMap<String, f64>> {
    let mut filter = QuotaFilter::default();
    (filter.entity, filter.is_strict) = (entity.clone(), true);
    let quota = describe(cx, filter).await?.pop();
    Ok(quota.map(|quota| quota.values).unwrap_or_default())
}

async fn are_applied(cx: &Context, entity: &QuotaEntity, changes: &[Change]) -> Result<bool> {
    let values = values_of(cx, entity).await?;
    Ok(changes.iter().all(|it| values.get(&it.0).copied() == it.1))
}

async fn alter(cx: &Context, action: &str, entity: &QuotaEntity, changes: &[Change]) -> Result<()> {
    let detail = changes.iter().map(|change| match change {
        (key, Some(value)) => format!("{key}={value}"),
        (key, None) => format!("remove {key}"),
    });
    let target = names::shown_entity(entity);
    let detail = detail.collect::<Vec<_>>().join(", ");
    let (altered, owned) = (entity.clone(), changes.to_vec());
    let alter = async move |admin: Admin| {
        let changes: Vec<_> = owned.iter().map(|it| (it.0.as_str(), it.1)).collect();
        admin.alter_client_quota(&altered, &changes, false).await
    };
    (cx.audited(action, &target, &detail, call(cx, alter))).await?;
    wait_until(|| are_applied(cx, entity, changes)).await;
    Ok(())
}

pub(super) async fn set(cx: Context, Input(form): Input<QuotaForm>) -> Result<Response> {
    let entity = match form.version {
        Some(_) => form.listed_entity()?,
        None => form.entity(names::user_name, names::name)?,
    };
    let changes = form.changes()?;
    let shown = names::shown_entity(&entity);
    let _exclusive = CHANGES.lock().await;
    // A script only sets values, so the monitor's principal need not be allowed to read them.
    if form.version.is_some() || form.is_new {
        let current = values_of(&cx, &entity).await?;
        check_version(form.version.as_deref(), &current)?;
        let taken = changes.iter().filter_map(|it| current.get_key_value(&it.0));
        let taken: Vec<String> = taken.map(|it| format!("{}={}", it.0, it.1)).collect();
        if form.is_new && !form.overwrite && !taken.is_empty() {
            let error = Error::new(StatusCode::CONFLICT, "security.quota_exists").with(shown);
            return Err(error.with(taken.join(", ")).at("overwrite"));
        }
    }
    alter(&cx, "quota.set", &entity, &changes).await?;
    cx.done(cx.link(PATH), cx.t1("ui.saved", shown))
}

pub(super) async fn delete(cx: Context, Input(form): Input<QuotaForm>) -> Result<Response> {
    let entity = form.listed_entity()?;
    let shown = names::shown_entity(&entity);
    let _exclusive = CHANGES.lock().await;
    let keys = values_of(&cx, &entity).await?.into_keys();
    let changes: Vec<Change> = keys.map(|key| (key, None)).collect();
    if changes.is_empty() {
        return Err(Error::not_found(shown));
    }
    alter(&cx, "quota.delete", &entity, &changes).await?;
    cx.done(cx.link(PATH), cx.t1("ui.deleted", shown))
}
