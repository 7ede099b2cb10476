//! The checks, one file for each area. They only read; `apply` carries out their changes.

mod all;
mod cpu;
mod disk;
mod file_system;
mod interrupts;
mod limits;
mod memory;
mod network;
mod numa;
mod replication;
mod setting;

pub(super) use all::all;
pub(crate) use replication::warn_of_fixed_buffers;
