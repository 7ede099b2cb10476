//! The ACLs of a cluster.

use std::net::IpAddr;

use askama::Template;
use axum::response::Response;
use ringlog_client::client::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType, Admin,
};
use serde::{Deserialize, Serialize};

use super::routes::{Frame, call, checked_name, choice, wait_until};
use crate::web::{Context, Error, Input, Key, Result, Table};

const PATH: &str = "/security/acls";

/// The resource types in the page's forms. The API also accepts those of delegation tokens.
const OFFERED_TYPES: [AclResourceType; 4] = [
    AclResourceType::Topic,
    AclResourceType::Group,
    AclResourceType::TransactionalId,
    AclResourceType::Cluster,
];

/// An ACL in Kafka's names, as the list returns it and a deletion takes it.
#[derive(Serialize, Deserialize)]
pub(super) struct AclRow {
    principal: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    resource_name: String,
    host: String,
    #[serde(default, skip_serializing)]
    confirm: String,
}

impl AclRow {
    fn new(acl: AclBinding) -> AclRow {
        AclRow {
            principal: acl.principal,
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource.resource_type.to_string(),
            pattern_type: acl.resource.pattern_type.to_string(),
            resource_name: acl.resource.name,
            host: acl.host,
            confirm: String::new(),
        }
    }

    fn binding(&self) -> Result<AclBinding> {
        let resource = AclResource::new(
            resource_type(&self.resource_type)?,
            &self.resource_name,
            pattern_type(&self.pattern_type)?,
        );
        let operation = choice("operation", &self.operation, AclOperation::from_name)?;
        let permission = choice("permission", &self.permission, AclPermission::from_name)?;
        let mut acl = AclBinding::new(resource, &self.principal, operation, permission);
        acl.host.clone_from(&self.host);
        Ok(acl)
    }

    fn is_allowed(&self) -> bool {
        self.permission == AclPermission::Allow.name()
    }

    fn is_prefixed(&self) -> bool {
        self.pattern_type == AclPatternType::Prefixed.name()
    }
}

fn resource_type(name: &str) -> Result<AclResourceType> {
    choice("resource_type", name, AclResourceType::from_name)
}

/// Rejects MATCH, with which a deletion would remove several ACLs.
fn pattern_type(name: &str) -> Result<AclPatternType> {
    let stored =
        |name: &str| AclPatternType::from_name(name).filter(|it| *it != AclPatternType::Match);
    choice("pattern_type", name, stored)
}

/// Treats a name without a type as that of a user.
fn principal(name: &str) -> String {
    if name.contains(':') {
        name.to_owned()
    } else {
        format!("User:{name}")
    }
}

/// Returns an address as Java prints it, because Kafka compares hosts as text.
fn host(text: &str) -> Result<String> {
    match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(address.segments().map(|it| format!("{it:x}")).join(":")),
        Err(_) if text == "*" => Ok(text.to_owned()),
        Err(_) => Err(Error::invalid("security.host_rule")),
    }
}

#[derive(Template, Serialize)]
#[template(path = "security/acls.html")]
struct AclsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    #[serde(flatten)]
    frame: Frame,
    acls: Table<AclRow>,
}

impl AclsPage<'_> {
    fn is_filtered(&self) -> bool {
        let names = ["q", "principal", "resource_type", "resource_name"];
        names.iter().any(|name| !self.cx.param(name).is_empty())
    }

    fn type_label(&self, name: &str) -> String {
        self.cx.t(&format!("security.type_{}", name.to_lowercase()))
    }

    /// Returns each operation with the resource types that have it, separated by spaces.
    fn operations(&self) -> Vec<(&'static str, String)> {
        let operations = AclOperation::VALUES.iter().map(|operation| {
            let types = OFFERED_TYPES.iter();
            let types = types.filter(|it| it.operations().contains(operation));
            let types: Vec<&str> = types.map(|it| it.name()).collect();
            (operation.name(), types.join(" "))
        });
        operations.filter(|it| !it.1.is_empty()).collect()
    }

    fn types(&self) -> Vec<&'static str> {
        OFFERED_TYPES.iter().map(|it| it.name()).collect()
    }
}

async fn describe(cx: &Context, filter: AclFilter) -> Result<Vec<AclBinding>> {
    call(cx, async move |admin: Admin| {
        admin.describe_acls(&filter).await
    })
    .await
}

/// The filters select the ACLs that apply to a principal or a resource, including wildcards and
/// prefixes.
pub(super) async fn list(cx: Context) -> Result<Response> {
    let param = |name| Some(cx.param(name).trim()).filter(|it| !it.is_empty());
    let mut filter = AclFilter::default();
    filter.resource_type = param("resource_type").map(resource_type).transpose()?;
    filter.resource_name = param("resource_name").map(str::to_owned);
    filter.pattern_type = param("resource_name").map(|_| AclPatternType::Match);
    let wanted = param("principal").map(principal);
    let (frame, mut acls) = Frame::around(&cx, describe(&cx, filter).await)?;
    if let Some(wanted) = wanted {
        acls.retain(|acl| acl.principal == wanted || acl.principal == "User:*");
    }
    let rows = acls.into_iter().map(|acl| (acl.to_string(), acl)).collect();
    let acls = Table::<(String, AclBinding)>::new(&cx, rows, "principal", |row, column| {
        Key::Text(match column {
            "principal" => &row.1.principal,
            "permission" => row.1.permission.name(),
            "operation" => row.1.operation.name(),
            "resource_type" => row.1.resource.resource_type.name(),
            "resource_name" => &row.1.resource.name,
            "host" => &row.1.host,
            _ => &row.0,
        })
    });
    cx.render(&AclsPage {
        cx: &cx,
        frame,
        acls: acls.map(|row| AclRow::new(row.1)),
    })
}

#[derive(Deserialize)]
pub(super) struct NewAcls {
    principal: String,
    permission: Option<String>,
    /// Names with commas. Each becomes one ACL.
    #[serde(default)]
    operations: String,
    resource_type: String,
    pattern_type: Option<String>,
    #[serde(default)]
    resource_name: String,
    host: Option<String>,
}

impl NewAcls {
    fn resource(&self) -> Result<AclResource> {
        let kind = resource_type(&self.resource_type)?;
        if kind == AclResourceType::Cluster {
            return Ok(AclResource::cluster());
        }
        let name = checked_name("resource_name", &self.resource_name)?;
        let pattern = pattern_type(self.pattern_type.as_deref().unwrap_or("LITERAL"))?;
        // Brokers accept such an ACL, but `*` is a wildcard only as a whole literal name.
        let is_wildcard = name == "*" && pattern == AclPatternType::Literal;
        if name.ends_with('*') && !is_wildcard {
            return Err(Error::invalid("security.wildcard_rule"));
        }
        Ok(AclResource::new(kind, name, pattern))
    }

    /// Returns at least one ACL.
    fn bindings(&self) -> Result<Vec<AclBinding>> {
        let resource = self.resource()?;
        let principal = principal(&checked_name("principal", &self.principal)?);
        let permission = self.permission.as_deref().unwrap_or("ALLOW");
        let permission = choice("permission", permission, AclPermission::from_name)?;
        let host = host(self.host.as_deref().unwrap_or("*").trim())?;
        let mut acls = Vec::new();
        for name in self.operations.split(',') {
            let possible = resource.resource_type.operations();
            let operation = AclOperation::from_name(name.trim()).filter(|it| possible.contains(it));
            let Some(operation) = operation else {
                let names: Vec<&str> = possible.iter().map(|it| it.name()).collect();
                return Err(Error::invalid("security.operations_rule").with(names.join(", ")));
            };
            let mut acl = AclBinding::new(resource.clone(), &principal, operation, permission);
            acl.host.clone_from(&host);
            if !acls.contains(&acl) {
                acls.push(acl);
            }
        }
        Ok(acls)
    }
}

async fn exists_is(cx: &Context, acl: &AclBinding, expected: bool) -> Result<bool> {
    Ok(describe(cx, acl.to_filter()).await?.is_empty() != expected)
}

pub(super) async fn create(cx: Context, Input(new): Input<NewAcls>) -> Result<Response> {
    let acls = new.bindings()?;
    let (count, last) = (acls.len(), acls[acls.len() - 1].clone());
    let detail: Vec<String> = acls.iter().map(AclBinding::to_string).collect();
    let detail = detail.join("; ");
    let create = async move |admin: Admin| {
        let results = admin.create_acls(&acls).await?;
        results.into_iter().collect::<Result<(), _>>()
    };
    (cx.audited("acl.create", &last.principal, &detail, call(&cx, create))).await?;
    wait_until(|| exists_is(&cx, &last, true)).await;
    cx.done(
        cx.link(PATH),
        cx.t2("security.acls_created", &last.principal, count),
    )
}

pub(super) async fn delete(cx: Context, Input(row): Input<AclRow>) -> Result<Response> {
    let acl = row.binding()?;
    cx.confirm(&row.confirm, &acl.principal)?;
    let (filters, detail) = ([acl.to_filter()], acl.to_string());
    let delete = async move |admin: Admin| admin.delete_acls(&filters).await;
    let delete = async {
        if call(&cx, delete).await?.is_empty() {
            Err(Error::not_found(&detail))
        } else {
            Ok(())
        }
    };
    (cx.audited("acl.delete", &acl.principal, &detail, delete)).await?;
    wait_until(|| exists_is(&cx, &acl, false)).await;
    cx.done(cx.link(PATH), cx.t1("ui.deleted", &detail))
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn hosts_are_written_as_java_prints_them() {
        for (text, expected) in [
            ("*", "*"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("2001:DB8::1", "2001:db8:0:0:0:0:0:1"),
        ] {
            assert_eq!(host(text).unwrap(), expected);
        }
        assert!(host("10.0.0.0/8").is_err() && host("localhost").is_err());
    }
}
