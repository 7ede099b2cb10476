//! Seeded tests of the quorum on the simulator.

mod chaos;
mod cluster;
mod failover;
mod formation;
mod names;
mod protocol;
mod storage;
mod voters;
