//! `kafka-broker-api-versions.sh`.
//!
//! As with Kafka's tool, only an unreachable bootstrap server is a failure. Health checks rely on
//! that, because an advertised address is often unreachable from inside the container.

use std::io::Write;

use anyhow::Result;
use ringlog_client::client::{BrokerAddress, ClientError, ClientRole, Connection};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_protocol::Api;
use ringlog_protocol::messages::{ApiVersionsRequest, MetadataRequest, MetadataResponse};

use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs, Session};

pub(super) fn run(args: &ServerArgs) -> Result<()> {
    let properties = args.load(&PropertyArgs::default(), &[])?;
    session::run(&properties, ClientRole::Admin, print_brokers)
}

async fn print_brokers(session: Session) -> Result<()> {
    let mut out = Output::new();
    for broker in metadata(&session).await?.brokers {
        let (id, rack) = (broker.node_id.0, broker.rack.as_deref().unwrap_or("null"));
        let (host, port) = (broker.host.as_str(), broker.port);
        // A Metadata response lists no fenced broker.
        let name = format!("{host}:{port} (id: {id} rack: {rack} isFenced: false)");
        let result = async { versions(&session.client.open(id).await?).await };
        let text = match result.await {
            Ok(lines) => format!("(\n\t{}\n)", lines.join(",\n\t")),
            Err(error) => format!("ERROR: {}", escape_control(&error.to_string())),
        };
        writeln!(out, "{} -> {text}", escape_control(&name))?;
    }
    Ok(out.flush()?)
}

/// Returns the response of the first bootstrap server that has one. The client's view has no racks.
async fn metadata(session: &Session) -> Result<MetadataResponse, ClientError> {
    let (options, security) = (session.client.options(), session.client.security());
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    let mut result = Err(ClientError::Closed);
    for server in &options.bootstrap_servers {
        let address = BrokerAddress::parse(server)?;
        let attempt = async {
            let connection = Connection::open_with(&session.reactor, &address, options, security);
            let connection = connection.await?;
            let version = connection.version(Api::Metadata, i16::MAX)?;
            connection.call(version, &request).await
        };
        result = attempt.await;
        if result.is_ok() {
            break;
        }
    }
    result
}

async fn versions(connection: &Connection) -> Result<Vec<String>, ClientError> {
    let mut response = connection.call(0, &ApiVersionsRequest::default()).await?;
    response.api_keys.sort_by_key(|it| it.api_key);
    let lines = response.api_keys.iter().map(|entry| {
        let (key, min, max) = (entry.api_key, entry.min_version, entry.max_version);
        let range = if min == max {
            min.to_string()
        } else {
            format!("{min} to {max}")
        };
        let Some(api) = Api::from_code(key) else {
            return format!("UNKNOWN({key}): {range}");
        };
        let usable = max.min(api.row().advertised.max);
        format!("{}({key}): {range} [usable: {usable}]", api.name())
    });
    Ok(lines.collect())
}
