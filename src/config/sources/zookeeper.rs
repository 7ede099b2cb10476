//! The warning for a file that was written for a ZooKeeper-based cluster.

use ringlog_protocol::types::NodeId;

use crate::broker::listener::{HostPort, Listener};
use crate::cluster::{ClusterConfig, OwnListeners, is_loopback};
use crate::error::{Place, printable};
use crate::settings::Settings;

pub(crate) const KEY: &str = "zookeeper.connect";

/// The suggested controller port is the client port plus this, so that nodes on one host differ.
const PORT_OFFSET: u16 = 10_000;

/// Returns the warning about `zookeeper.connect`, with the lines that form a cluster.
pub(crate) fn warning(place: &Place, settings: &Settings) -> String {
    let node_id = NodeId::try_from(settings.number("node.id")).expect("the key is an int");
    let ignored = format!("{place}: `{KEY}` has no effect");
    if ClusterConfig::read(settings, node_id).has_quorum() {
        return format!("{ignored}: the metadata quorum replaces ZooKeeper");
    }
    let own = OwnListeners::read(settings);
    let is_provided = |name| settings.provider_reference(name).is_some();
    let is_hidden = is_provided("listeners") || is_provided("advertised.listeners");
    let shown = |it: &&Listener| !is_hidden && !it.is_wildcard();
    let advertised = own.advertised.first().filter(shown);
    let host = advertised.map_or("HOST", |it| &it.host);
    let client_port = own.for_clients.first().map(|it| it.port);
    let client_port = client_port.filter(|&port| port != 0 && !is_hidden);
    let port = client_port.and_then(|port| port.checked_add(PORT_OFFSET));
    let port = port.unwrap_or(19_092);
    let address = HostPort {
        host: host.to_owned(),
        port,
    };
    let controller = Listener {
        name: "CONTROLLER".to_owned(),
        host: if is_loopback(host) { host } else { "" }.to_owned(),
        port,
    };
    let written = settings.list("listeners").join(",");
    let listeners = printable(settings.provider_reference("listeners").unwrap_or(&written));
    let address = printable(&address.to_string());
    format!(
        "{ignored}, so this broker runs as a single node, without replication. To form a cluster, \
         add these lines to each broker's file, with that broker's own listeners and with the same \
         voters in all files:\n\
         process.roles=broker,controller\n\
         controller.listener.names=CONTROLLER\n\
         listeners={listeners},{controller}\n\
         controller.quorum.voters={node_id}@{address},ID2@HOST2:PORT2,ID3@HOST3:PORT3\n\
         Restart one broker, which keeps its data. Give each other broker an empty log directory, \
         run `ringlog format --cluster-id ID -c FILE` with the first broker's cluster ID, and \
         start it"
    )
}
