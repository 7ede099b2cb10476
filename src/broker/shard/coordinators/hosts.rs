//! A shard's coordinators of one kind, by their partition of an internal topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::coordinator::StateMachine;
use ringlog_state::metadata::MetadataDelta;

use super::host::{Caller, Host, Outcome};
use super::placement::partitions_of;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;

pub(in crate::shard) struct Hosts<M: StateMachine> {
    topic: &'static str,
    hosts: RefCell<BTreeMap<TopicIdPartition, Rc<Host<M>>>>,
}

impl<M: StateMachine> Hosts<M> {
    pub(in crate::shard) fn new(topic: &'static str) -> Hosts<M> {
        Hosts {
            topic,
            hosts: RefCell::default(),
        }
    }

    pub(super) fn get(&self, partition: &TopicIdPartition) -> Option<Rc<Host<M>>> {
        self.hosts.borrow().get(partition).cloned()
    }

    pub(in crate::shard) fn all(&self) -> Vec<Rc<Host<M>>> {
        self.hosts.borrow().values().cloned().collect()
    }

    /// Adds a host for each partition that this shard has begun to lead. The caller loads them.
    pub(in crate::shard) fn add_newly_led(&self, core: &Core) -> Vec<Rc<Host<M>>> {
        let (mut hosts, mut added) = (self.hosts.borrow_mut(), Vec::new());
        for partition in partitions_of(core, self.topic) {
            if !hosts.contains_key(&partition)
                && let Some(replica) = core.replica(&partition).filter(|it| it.is_leader())
            {
                let host = Rc::new(Host::new(replica));
                hosts.insert(partition, Rc::clone(&host));
                added.push(host);
            }
        }
        added
    }

    /// Unloads the coordinator of a partition, if it has one.
    pub(in crate::shard) fn remove(&self, core: &Core, partition: &TopicIdPartition) {
        let host = self.hosts.borrow_mut().remove(partition);
        if let Some(host) = host {
            host.unload(core);
        }
    }

    /// Ends the waiting requests of an isolated node. A JoinGroup could otherwise wait for minutes.
    pub(in crate::shard) fn redirect_clients(&self, core: &Core) {
        for host in self.all() {
            host.reject_callers(core, |_| core.redirects_clients(&host.replica.partition()));
        }
    }

    /// Stops the coordinators' timers and appends. They stay listed, so that none loads again.
    pub(in crate::shard) fn stop(&self, core: &Core) {
        self.all().iter().for_each(|host| host.unload(core));
    }

    pub(super) fn on_metadata(&self, core: &Core, delta: &MetadataDelta) {
        self.all().iter().for_each(|it| it.on_metadata(core, delta));
    }

    /// Starts a request that waits for no other client.
    pub(in crate::shard) fn handle(
        &self,
        core: &Core,
        to: ReplyTo<Outcome<M>>,
        partition: TopicIdPartition,
        request: M::Request,
    ) {
        match self.get(&partition) {
            Some(host) => host.handle(core, Caller::new(to), request),
            None => core.send_reply(to, Err(KafkaErrorCode::NOT_COORDINATOR.into())),
        }
    }
}
