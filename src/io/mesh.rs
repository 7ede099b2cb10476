//! Messages between shards.

use ringlog_protocol::types::ShardId;

use super::reactor::Side;
use super::{Reactor, sim, uring};

/// Builds the mesh for one message type. It is created once, then cloned to each shard, which joins
/// it.
pub struct MeshBuilder<M: Send + 'static> {
    uring: uring::UringMeshBuilder<M>,
    sim: sim::SimMeshBuilder<M>,
}

impl<M: Send + 'static> Clone for MeshBuilder<M> {
    fn clone(&self) -> Self {
        MeshBuilder {
            uring: self.uring.clone(),
            sim: self.sim.clone(),
        }
    }
}

impl<M: Send + 'static> MeshBuilder<M> {
    pub fn new(shard_count: usize) -> MeshBuilder<M> {
        MeshBuilder {
            uring: uring::UringMeshBuilder::new(shard_count),
            sim: sim::SimMeshBuilder::new(shard_count),
        }
    }

    /// Called once on every shard; returns when all of them have.
    pub async fn join(self, reactor: &Reactor) -> Mesh<M> {
        let side = match &reactor.side {
            Side::Uring(handle) => MeshSide::Uring(self.uring.join(handle).await),
            Side::Sim(handle) => MeshSide::Sim(self.sim.join(handle).await),
        };
        Mesh { side }
    }
}

/// One shard's end of the mesh. FIFO for each pair of shards; nothing is lost while both run.
///
/// It has no responses. A sender that needs one puts an ID into its message.
pub struct Mesh<M: Send + 'static> {
    side: MeshSide<M>,
}

enum MeshSide<M: Send + 'static> {
    Uring(uring::UringMesh<M>),
    Sim(sim::SimMesh<M>),
}

impl<M: Send + 'static> Mesh<M> {
    /// Queues a message for a shard, this one included. Never waits. The admission of requests
    /// bounds the queue, since every message is caused by one.
    pub fn push(&self, to: ShardId, message: M) {
        match &self.side {
            MeshSide::Uring(mesh) => mesh.push(to, message),
            MeshSide::Sim(mesh) => mesh.push(to, message),
        }
    }

    /// Returns the next message from any shard, and its sender. It is fair between senders. Only
    /// one task may receive.
    pub async fn receive(&self) -> (ShardId, M) {
        match &self.side {
            MeshSide::Uring(mesh) => mesh.receive().await,
            MeshSide::Sim(mesh) => mesh.receive().await,
        }
    }

    /// Messages that this shard has yet to hand over. With io_uring, `push` does that at once.
    pub fn outbox_count(&self) -> usize {
        match &self.side {
            MeshSide::Uring(_) => 0,
            MeshSide::Sim(mesh) => mesh.outbox_count(),
        }
    }
}
