//! A simulated cluster whose application checks agreement whenever it applies an entry.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ringlog_config::{BrokerConfig, QuorumVoter};
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, ProcessId, SimOptions, Simulation};
use ringlog_protocol::types::{DirectoryId, NodeId};

use crate::quorum::error::ApplicationError;
use crate::quorum::{
    Application, Quorum, QuorumDescription, QuorumError, QuorumOptions, QuorumReply, QuorumRequest,
};

pub(super) const PORT: u16 = 9093;
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// How long the cluster may take to reach an expected state, in simulated time.
const PATIENCE: Duration = Duration::from_secs(60);

/// What all nodes have reported.
#[derive(Default)]
pub(super) struct History {
    leaders: BTreeMap<u64, NodeId>,
    /// The entry at each index, and the checksum of all entries up to it.
    applied: BTreeMap<u64, (Bytes, u32)>,
    pub(super) acknowledged: Vec<(u64, Bytes)>,
}

/// Appends the requests that it serves, and keeps all entries as its state.
#[derive(Default)]
pub(super) struct Recorder {
    history: Rc<RefCell<History>>,
    pub(super) entries: RefCell<Vec<(u64, Bytes)>>,
    checksum: Cell<u32>,
    pub(super) restored_index: Cell<Option<u64>>,
    pub(super) failure: RefCell<Option<String>>,
    handle: RefCell<Option<(Reactor, Quorum)>>,
}

impl Application for Recorder {
    fn apply(&self, index: u64, entry: &Bytes) -> Result<(), ApplicationError> {
        assert!(self.restored_index.get().is_some());
        let mut entries = self.entries.borrow_mut();
        assert!(entries.last().is_none_or(|(last, _)| *last < index));
        entries.push((index, entry.clone()));
        let own = (
            entry.clone(),
            crc32c::crc32c_append(self.checksum.get(), entry),
        );
        self.checksum.set(own.1);
        let mut history = self.history.borrow_mut();
        let agreed = history.applied.entry(index).or_insert(own.clone());
        assert!(*agreed == own, "nodes disagree at index {index}");
        Ok(())
    }

    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), ApplicationError> {
        let previous = self.entries.take();
        assert!(previous.last().is_none_or(|(last, _)| *last <= index));
        self.checksum.set(0);
        self.restored_index.set(Some(index));
        let mut input = snapshot.clone();
        while !input.is_empty() {
            let (index, size) = (input.get_u64(), input.get_u32());
            self.apply(index, &input.split_to(size as usize))?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        encode(&self.entries.borrow())
    }

    fn serve(
        self: Rc<Self>,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, QuorumError>>>> {
        Box::pin(async move {
            let (_, quorum) = self.handle.borrow().clone().ok_or(QuorumError::Stopped)?;
            let term = quorum.active_term().ok_or(QuorumError::NotLeader)?;
            let index = quorum.propose(term, request.clone()).await?;
            assert!(self.entries.borrow().contains(&(index, request)));
            Ok(Bytes::copy_from_slice(&index.to_be_bytes()))
        })
    }

    fn failed(&self, reason: String) {
        assert_eq!(self.failure.replace(Some(reason)), None);
    }
}

pub(super) fn encode(entries: &[(u64, Bytes)]) -> Bytes {
    let mut out = Vec::new();
    for (index, entry) in entries {
        out.put_u64(*index);
        out.put_u32(entry.len() as u32);
        out.put_slice(entry);
    }
    out.into()
}

async fn run_node(reactor: Reactor, options: QuorumOptions, recorder: Rc<Recorder>) {
    let (node_id, mut listener) = (options.node_id, None);
    if options.config.is_controller {
        let address = SocketAddr::from(([0, 0, 0, 0], PORT));
        listener = Some(reactor.listen(address).await.unwrap());
    }
    let quorum = match Quorum::start(&reactor, options, listener, recorder.clone()).await {
        Ok(quorum) => quorum,
        Err(reason) => return recorder.failed(reason.to_string()),
    };
    recorder.handle.replace(Some((reactor, quorum.clone())));
    while recorder.failure.borrow().is_none() {
        if let Some(term) = quorum.active_term() {
            let mut history = recorder.history.borrow_mut();
            let leader = *history.leaders.entry(term).or_insert(node_id);
            assert_eq!(leader, node_id, "two leaders in term {term}");
        }
        quorum.changed().notified().await;
    }
}

pub(super) struct Member {
    pub(super) machine: MachineId,
    pub(super) options: QuorumOptions,
    pub(super) process: Option<ProcessId>,
    pub(super) recorder: Rc<Recorder>,
    pub(super) history: Rc<RefCell<History>>,
}

pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) sim: Simulation,
    entry_count: Cell<u64>,
}

impl Cluster {
    /// Configures listed voters whose node IDs are their positions. Starts none of them.
    pub(super) fn new(seed: u64, voter_count: usize) -> Cluster {
        let mut cluster = Cluster {
            members: Vec::new(),
            history: Rc::default(),
            sim: Simulation::new(SimOptions::with_seed(seed)).with_torn_units(),
            entry_count: Cell::new(0),
        };
        let voters: Vec<QuorumVoter> = (0..voter_count)
            .map(|_| {
                let node = cluster.add(true);
                let (node_id, host) = (node as NodeId, cluster.host(node));
                QuorumVoter {
                    node_id,
                    host,
                    port: PORT,
                }
            })
            .collect();
        cluster.configure(|options| options.config.voters = voters.clone());
        cluster
    }

    /// Starts the voters and waits until all of them are in the voter set.
    pub(super) fn started(seed: u64, voter_count: usize) -> Cluster {
        let mut cluster = Cluster::new(seed, voter_count);
        cluster.start_all();
        cluster.await_voters(&Vec::from_iter(0..voter_count));
        cluster
    }

    /// Configures a node that has the first node's voter list, and is not on it.
    pub(super) fn add(&mut self, is_controller: bool) -> usize {
        let (node, machine) = (self.members.len(), self.sim.add_machine());
        let mut config = match self.members.first() {
            Some(first) => first.options.config.clone(),
            None => BrokerConfig::default().cluster(),
        };
        config.election_timeout = SECOND;
        config.is_controller = is_controller;
        config.controller_address = is_controller.then(|| (machine.address().to_string(), PORT));
        let options = QuorumOptions {
            node_id: node as NodeId,
            directory_id: DirectoryId([node as u8 + 1; 16]),
            cluster_id: "first".to_owned(),
            config,
            path: PathBuf::from("/disk-0/__cluster_metadata-0/quorum"),
            devices: Default::default(),
            first_quorum: Default::default(),
            security: Default::default(),
        };
        self.sim
            .put_file(machine, "/disk-0/meta".as_ref(), b"")
            .unwrap();
        self.members.push(Member {
            machine,
            options,
            process: None,
            recorder: Rc::default(),
            history: Rc::clone(&self.history),
        });
        node
    }

    pub(super) fn configure(&mut self, change: impl Fn(&mut QuorumOptions)) {
        self.members
            .iter_mut()
            .for_each(|member| change(&mut member.options));
    }

    pub(super) fn host(&self, node: usize) -> String {
        self.members[node].machine.address().to_string()
    }

    pub(super) fn start(&mut self, node: usize) {
        assert!(!self.is_running(node));
        let member = &mut self.members[node];
        member.recorder = Rc::new(Recorder {
            history: Rc::clone(&member.history),
            ..Recorder::default()
        });
        let body = |reactor| run_node(reactor, member.options.clone(), member.recorder.clone());
        member.process = Some(self.sim.start(member.machine, 1, body));
    }

    pub(super) fn start_all(&mut self) {
        for node in 0..self.members.len() {
            if !self.is_running(node) {
                self.start(node);
            }
        }
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        let process = self.members[node].process;
        process.is_some_and(|process| self.sim.is_running(process))
    }

    pub(super) fn kill(&self, node: usize) {
        if let Some(process) = self.members[node].process {
            self.sim.kill(process);
        }
    }

    /// Kills a node and gives it an empty directory with a new ID.
    pub(super) fn replace_disk(&mut self, node: usize) {
        self.kill(node);
        let member = &mut self.members[node];
        member.options.directory_id.0[0] += 1;
        let root = PathBuf::from(format!("/disk-{}", member.options.directory_id.0[0]));
        member.options.path = root.join("__cluster_metadata-0/quorum");
        self.sim
            .put_file(member.machine, &root.join("meta"), b"")
            .unwrap();
    }

    pub(super) fn isolate(&self, node: usize) {
        for other in &self.members {
            if other.machine != self.members[node].machine {
                self.sim
                    .partition(self.members[node].machine, other.machine);
            }
        }
    }

    pub(super) fn heal(&self) {
        for (position, a) in self.members.iter().enumerate() {
            for b in &self.members[..position] {
                self.sim.heal(a.machine, b.machine);
            }
        }
    }

    pub(super) fn file(&self, node: usize) -> Option<Vec<u8>> {
        let member = &self.members[node];
        self.sim.file_contents(member.machine, &member.options.path)
    }

    pub(super) fn put_file(&self, node: usize, contents: &[u8]) {
        let member = &self.members[node];
        self.sim
            .put_file(member.machine, &member.options.path, contents)
            .unwrap();
    }

    pub(super) fn failure(&self, node: usize) -> Option<String> {
        self.members[node].recorder.failure.borrow().clone()
    }

    pub(super) fn await_failure(&self, node: usize) -> String {
        self.until("a failure", || !self.is_running(node));
        self.failure(node).unwrap()
    }

    fn handle(&self, node: usize) -> Option<(Reactor, Quorum)> {
        let handle = self.members[node].recorder.handle.borrow().clone();
        handle.filter(|_| self.is_running(node))
    }

    pub(super) fn quorum(&self, node: usize) -> Option<Quorum> {
        self.handle(node).map(|(_, quorum)| quorum)
    }

    pub(super) fn until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = self.sim.now() + PATIENCE;
        while !condition() {
            let states = || (0..self.members.len()).map(|node| self.state(node));
            assert!(
                self.sim.now() < deadline,
                "seed {}: still waiting for {what}: {:#?}",
                self.sim.seed(),
                states().collect::<Vec<_>>()
            );
            self.sim.run_for(Duration::from_millis(5));
        }
    }

    fn state(&self, node: usize) -> String {
        let Some(quorum) = self.quorum(node) else {
            return format!("down: {:?}", self.failure(node));
        };
        let status = (
            quorum.leader_id(),
            quorum.active_term(),
            quorum.applied_index(),
        );
        format!("{status:?} {}", quorum.waiting_reason())
    }

    /// The running node that is active in the highest term.
    pub(super) fn active(&self) -> Option<(u64, usize)> {
        let term = |node| Some((self.quorum(node)?.active_term()?, node));
        (0..self.members.len()).filter_map(term).max()
    }

    pub(super) fn leader(&self) -> usize {
        self.until("a leader", || self.active().is_some());
        self.active().unwrap().1
    }

    /// Runs a future on a node until it returns.
    pub(super) fn on<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        node: usize,
        body: impl FnOnce(Quorum) -> F,
    ) -> T {
        self.until("a start", || self.handle(node).is_some());
        let (reactor, quorum) = self.handle(node).unwrap();
        let task = reactor.spawn(body(quorum));
        self.until("a result", || task.is_finished());
        futures_lite::future::block_on(task)
    }

    fn call(&self, quorum: Quorum, size: usize) -> impl Future<Output = bool> + use<> {
        self.entry_count.set(self.entry_count.get() + 1);
        let mut entry = self.entry_count.get().to_be_bytes().to_vec();
        entry.resize(size.max(8), 7);
        let (entry, history) = (Bytes::from(entry), Rc::clone(&self.history));
        async move {
            let result = quorum.call(entry.clone(), SECOND * 20).await;
            let record = |mut index: Bytes| {
                history
                    .borrow_mut()
                    .acknowledged
                    .push((index.get_u64(), entry));
            };
            result.map(record).is_ok()
        }
    }

    /// Sends an entry through a running node, without waiting.
    pub(super) fn submit(&self, node: usize, size: usize) {
        if let Some((reactor, quorum)) = self.handle(node) {
            reactor.spawn(self.call(quorum, size)).detach();
        }
    }

    /// Sends entries through a node until `count` are acknowledged.
    pub(super) fn write(&self, node: usize, count: usize, size: usize) {
        for _ in 0..count {
            let write = || self.on(node, |quorum| self.call(quorum, size));
            self.until("a write", write);
        }
    }

    pub(super) fn admin(&self, node: usize, request: QuorumRequest) -> QuorumReply {
        let send = |quorum: Quorum| async move { quorum.admin(request, SECOND * 30).await };
        let reply = self.on(node, send);
        reply.unwrap_or_else(|error| panic!("seed {}: {error}", self.sim.seed()))
    }

    pub(super) fn describe(&self, node: usize) -> QuorumDescription {
        match self.admin(node, QuorumRequest::Describe) {
            QuorumReply::Described(description) => description,
            other => panic!("{other:?}"),
        }
    }

    /// Waits until exactly these nodes, with their current directories, are up-to-date voters.
    pub(super) fn await_voters(&self, nodes: &[usize]) {
        let options = nodes.iter().map(|node| &self.members[*node].options);
        let expected: Vec<_> = options.map(|it| (it.node_id, it.directory_id)).collect();
        self.until("the voter set", || {
            self.sim.run_for(SECOND / 10);
            let quorum = self.describe(self.leader());
            let voters = quorum.voters.iter();
            voters
                .clone()
                .all(|it| it.log_end_offset == quorum.high_watermark)
                && voters
                    .map(|it| (it.node_id, it.directory_id))
                    .eq(expected.clone())
        });
    }

    /// Writes an entry, then checks that every running node has all acknowledged entries.
    pub(super) fn converge(&self) {
        self.write(self.leader(), 1, 8);
        let last = self
            .history
            .borrow()
            .acknowledged
            .iter()
            .map(|it| it.0)
            .max();
        for node in (0..self.members.len()).filter(|node| self.is_running(*node)) {
            let applied = || self.quorum(node).map(|quorum| quorum.applied_index());
            self.until("all nodes to apply", || applied() >= last);
            let entries = self.members[node].recorder.entries.borrow();
            let history = self.history.borrow();
            let mut expected = history.acknowledged.iter().filter(|it| Some(it.0) <= last);
            assert!(
                expected.all(|entry| entries.contains(entry)),
                "an entry was lost"
            );
        }
    }
}
