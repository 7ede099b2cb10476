//! Administrative requests to a started broker with a plaintext listener.

use anyhow::Result;
use ringlog_client::client::{Admin, ClientProperties, ClientRole, ConfigEdit, ConfigTarget};

use crate::clients;
use crate::options::AckClass;

pub(super) fn properties(address: &str) -> ClientProperties {
    let mut properties = ClientProperties::default();
    properties.set("the started broker", "bootstrap.servers", address);
    properties
}

/// Sets the default durability mode, and thereby that of the internal topics.
pub(super) fn set_mode(address: &str, is_kafka: bool, class: AckClass) -> Result<()> {
    const KAFKA_KEY: &str = "log.flush.interval.messages";
    let (key, value) = match (is_kafka, class) {
        (true, AckClass::P) => (KAFKA_KEY, "1".to_owned()),
        (true, AckClass::K) => (KAFKA_KEY, i64::MAX.to_string()),
        (false, _) => ("log.flush.before.ack", class.flushes_before_ack().into()),
    };
    let properties = properties(address);
    clients::run(move |reactor| {
        let properties = properties.clone();
        let edits = [(key.to_owned(), ConfigEdit::Set(value.clone()))];
        async move {
            let client = clients::connect(&reactor, &properties, ClientRole::Admin).await?;
            let (admin, target) = (Admin::new(&client), ConfigTarget::AllBrokers);
            Ok(admin.alter_configs(&target, &edits, false).await?)
        }
    })
}

/// Returns whether all nodes in `addresses` are registered, and all replicas are in sync.
pub(super) fn is_in_sync(addresses: &str) -> Result<bool> {
    let addresses = Vec::from_iter(addresses.split(',').map(properties));
    clients::run(move |reactor| {
        let addresses = addresses.clone();
        async move {
            for properties in &addresses {
                let client = clients::connect(&reactor, properties, ClientRole::Admin).await?;
                let admin = Admin::new(&client);
                let topics = admin.describe_topics(None).await?;
                let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
                if partitions.any(|it| it.leader.is_none() || it.isr.len() < it.replicas.len())
                    || admin.describe_cluster().await?.brokers.len() < addresses.len()
                {
                    return Ok(false);
                }
            }
            Ok(true)
        }
    })
}
