//! Detects dead brokers without waiting for their sessions to expire.
//!
//! The active controller keeps an idle connection to each unfenced broker. When a process dies, its
//! kernel closes that connection and refuses the next one. A broker that is busy, paused or cut off
//! does neither, and is fenced only by the session timeout.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_lite::future;
use ringlog_controller::ClusterRequest;
use ringlog_io::{OneshotSender, Stream, oneshot};
use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::BrokerImage;

use super::forward::NodeRequest;
use super::loader::Queued;
use super::node::ClusterNode;
use crate::shard::kernel::core::Core;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A starting broker refuses connections too. A controller that is itself starting gives brokers
/// this long to register or send a heartbeat, after which an ISR without a running member becomes
/// the ELR.
const REGISTRATION_TIME: Duration = Duration::from_secs(5);

/// The pause between connections doubles while they end early.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The watches of one term. Dropping a sender ends its watch.
#[derive(Default)]
pub(super) struct Watches {
    by_broker: BTreeMap<NodeId, (i64, OneshotSender<()>)>,
    updated_index: u64,
}

impl Watches {
    /// Watches each registration from the time that it is first unfenced.
    pub(super) fn update(&mut self, core: &Rc<Core>, node: &Rc<ClusterNode>) {
        let index = node.quorum.applied_index();
        if std::mem::replace(&mut self.updated_index, index) == index {
            return;
        }
        let image = node.loader.image();
        let is_current = |id, epoch| image.broker(id).is_some_and(|it| it.broker_epoch == epoch);
        self.by_broker
            .retain(|&id, (epoch, _)| is_current(id, *epoch));
        for broker in image.brokers().filter(|it| image.is_unfenced(it.node_id)) {
            if broker.node_id == core.config().node_id
                || self.by_broker.contains_key(&broker.node_id)
            {
                continue;
            }
            let (end, ended) = oneshot();
            self.by_broker
                .insert(broker.node_id, (broker.broker_epoch, end));
            let watching = watch(Rc::clone(core), Rc::clone(node), Arc::clone(broker));
            let ended = async { ended.await.unwrap_or_default() };
            core.reactor().spawn(future::or(ended, watching)).detach();
        }
    }
}

async fn watch(core: Rc<Core>, node: Rc<ClusterNode>, broker: Arc<BrokerImage>) {
    // A live broker whose address is wrong for this node would otherwise be fenced again and again.
    let mut is_reported = false;
    let mut pause = PAUSE_MIN;
    let mut may_be_starting = !node.loader.has_caught_up.get();
    let registration_end = core.reactor().now() + REGISTRATION_TIME;
    loop {
        let began = core.reactor().now();
        match connect(&core, &broker).await {
            Ok(stream) => {
                (is_reported, may_be_starting) = (false, false);
                closed(stream).await;
            }
            Err(_) if may_be_starting && began < registration_end => {}
            Err(ErrorKind::ConnectionRefused) if !is_reported => {
                is_reported = true;
                let request = NodeRequest::Control(ClusterRequest::Unreachable {
                    node_id: broker.node_id,
                    broker_epoch: broker.broker_epoch,
                    may_be_starting,
                });
                let caller = None;
                node.loader.enqueue(Queued { request, caller });
            }
            Err(_) => {}
        }
        pause = if core.reactor().now().since(began) > pause.max(100 * PAUSE_MIN) {
            PAUSE_MIN
        } else {
            (2 * pause).min(PAUSE_MAX)
        };
        core.reactor().sleep(pause).await;
    }
}

/// Connects to the broker's inter-broker listener. It is refused only if all its addresses refuse.
async fn connect(core: &Core, broker: &BrokerImage) -> Result<Stream, ErrorKind> {
    let listener = &core.cluster_config().inter_broker_listener;
    let mut endpoints = broker.endpoints.iter();
    let endpoint = endpoints.find(|it| it.listener.eq_ignore_ascii_case(listener));
    let endpoint = endpoint
        .or(broker.endpoints.first())
        .ok_or(ErrorKind::NotFound)?;
    let addresses = core.reactor().resolve(&endpoint.host, endpoint.port).await;
    let mut failure = None;
    for address in addresses.map_err(|_| ErrorKind::NotFound)? {
        match core.reactor().connect(address, CONNECT_TIMEOUT).await {
            Ok(stream) => return Ok(stream),
            // This host lacks the address's IP version.
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
            Err(error) if failure.is_none_or(|it| it == ErrorKind::ConnectionRefused) => {
                failure = Some(error.kind());
            }
            Err(_) => {}
        }
    }
    Err(failure.unwrap_or(ErrorKind::NotFound))
}

/// Waits until the broker closes the connection. It never sends anything.
async fn closed(stream: Stream) {
    if let Ok((mut reader, _writer, _closer)) = stream.split() {
        let _ = reader.read(&mut BytesMut::new(), 1).await;
    }
}
