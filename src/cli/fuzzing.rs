//! The entry point of the fuzz target `files` for option values. Not part of the stable API.

use ringlog_client::client::BrokerAddress;
use ringlog_config::InitialVoters;
use ringlog_config::security::acl::AddressRange;
use ringlog_log_state::{FirstQuorum, MetaProperties};
use ringlog_node_cli::format::{FeatureLevel, parse_cluster_id};
use ringlog_protocol::types::DirectoryId;

/// Gives `text` to each parser, and checks that what formatting stores is read back.
pub fn option_value(text: &str) {
    let _ = (FeatureLevel::parse(text), FeatureLevel::parse_release(text));
    let _ = (AddressRange::parse(text), BrokerAddress::parse(text));
    let properties = MetaProperties {
        cluster_id: parse_cluster_id(text).unwrap_or_default(),
        node_id: 1,
        directory_id: DirectoryId([1; 16]),
    };
    let voters = InitialVoters::parse(text);
    let first_quorum = voters.map_or(FirstQuorum::Standalone, FirstQuorum::Listed);
    let stored = properties.encode_for_cluster(&first_quorum);
    assert_eq!(MetaProperties::decode(&stored), Ok(properties));
    assert_eq!(FirstQuorum::read(&stored), Ok(first_quorum));
}
