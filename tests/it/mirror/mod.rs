//! Mirrors with a Ringlog source. `tests/compat/mirror` uses Kafka.

mod commands;
mod commits;
mod control;
mod copy;
mod fixture;
mod groups;
mod guide;
mod level_2_sample;
mod producers;
mod proxy;
mod restore;
mod sample;
mod selection;
mod skips;
mod sources;
