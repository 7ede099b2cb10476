//! The web monitor for Ringlog and Apache Kafka. `docs/monitor.md` is its manual.
//!
//! | Module | Purpose |
//! |---|---|
//! | `cluster` | The client's thread, and a snapshot of each cluster that pages read |
//! | `decode` | Avro, Protobuf and other binary formats, and the schema registry client |
//! | `records` | Searches of a topic, and the text and export formats of records |
//! | `sql` | Read-only SQL over topics |
//! | `store` | The monitor's database: SQLite, MySQL or PostgreSQL |
//! | `auth` | Passwords, single sign-on, sessions and the login rate limit |
//! | `access` | Permissions by cluster and topic, and masks of fields |
//! | `history` | Samples from snapshots and broker metrics, and charts of them |
//! | `alerts` | Rule evaluation and notifications |
//! | `web` | The HTTP server, the access checks and the components of pages |
//! | `pages` | One module for each area of the site |
//!
//! Pages are rendered on the server from `templates/`, with the text in `locales/`. Every route is
//! also served under `/api/`, where it returns the page's data as JSON.

mod access;
mod alerts;
mod app;
mod auth;
mod clock;
pub mod cluster;
mod config;
mod decode;
mod demo;
mod eagle;
mod history;
mod outbound;
mod pages;
mod pattern;
mod records;
mod sql;
mod store;
mod web;

pub use app::Monitor;
pub use auth::reset_password;
pub use config::{ClusterConfig, Config, SchemaRegistryConfig};
pub use demo::Demo;
