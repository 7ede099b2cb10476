//! Logs, at startup, the stored ACLs that may not do what an operator expects.

use ringlog_config::BrokerConfig;
use ringlog_config::security::acl::{Acls, AddressRange};

pub(in crate::shard) fn log(config: &BrokerConfig, acls: &Acls) {
    if acls.count() > 0 && config.lacks_authorizer() {
        logging::error!(
            acls = acls.count(),
            "this node rejects all clients, because the metadata has ACLs and \
             authorizer.class.name is not set; set it to \
             org.apache.kafka.metadata.authorizer.StandardAuthorizer, or to an empty value to give \
             every client full access"
        );
    }
    if config.authorizer().is_none() {
        return;
    }
    let with_range = |is_valid: bool| {
        let mut found = acls.iter().filter(move |acl| {
            AddressRange::parse(acl.host).is_some_and(|range| range.is_ok() == is_valid)
        });
        let first = found.next()?.owned();
        Some((first, 1 + found.count()))
    };
    if let Some((first, count)) = with_range(true) {
        logging::info!(acls = count, %first,
            "this node enforces ACLs with an address range, which release 0.2.0 ignores");
    }
    if let Some((first, count)) = with_range(false) {
        logging::warn!(acls = count, %first,
            "ACLs with a malformed address range match no client, even if they deny; replace them");
    }
}
