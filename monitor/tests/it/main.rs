//! Tests of a monitor and an embedded broker over HTTP, on loopback.

mod access;
mod alerts;
mod command;
mod database;
mod decoding;
mod demo;
mod harness;
mod https;
mod lagging_broker;
mod mirrors;
mod pages;
mod permissions;
mod receivers;
mod registry;
mod security;
mod share_groups;
mod sign_on;
mod tiering;
