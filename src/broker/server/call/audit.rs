//! Records a request's denials and changes in the audit log.

use ringlog_config::security::acl::AclOperation;
use serde_json::Value;

use super::Call;
use super::authorization::Resource;
use crate::server::audit::Access;

impl Call {
    fn access<'a>(&'a self, resource: Resource<'a>) -> Access<'a> {
        let (resource_type, resource) = resource.parts();
        Access {
            principal: self.session.principal(),
            address: self.peer_ip(),
            client_id: self.header.client_id.as_deref(),
            api: self.header.api_key.name(),
            resource_type,
            resource,
        }
    }

    pub(in crate::server) fn audit_denial(&self, operation: AclOperation, resource: Resource<'_>) {
        let now = self.node.reactor.wall_clock();
        let access = self.access(resource);
        self.node.audit.denied(now, access, operation);
    }

    /// Records an administrative change with its error code. `details` must return no secrets.
    pub(in crate::server) fn audit_change(
        &self,
        resource: Resource<'_>,
        error_code: i16,
        details: impl FnOnce() -> Value,
    ) {
        let now = self.node.reactor.wall_clock();
        let access = self.access(resource);
        self.node.audit.changed(now, access, error_code, details);
    }
}
