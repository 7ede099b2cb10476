//! Seeded tests of the quorum on the simulator.

mod chaos;
mod cluster;
mod failover;
mod formation;
mod full_disk;
mod names;
mod protocol;
mod storage;
mod voters;
