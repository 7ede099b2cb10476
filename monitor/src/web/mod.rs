//! The HTTP server, the access checks, and the components that pages share.

mod assets;
mod chart;
mod context;
mod error;
pub(crate) mod format;
mod guard;
mod i18n;
mod input;
mod permissions;
mod server;
mod table;
pub(crate) mod tls;

pub(crate) use chart::{Chart, Series, Unit};
pub(crate) use context::{Context, cookie, encode};
pub(crate) use error::{Error, Result};
pub(crate) use i18n::Language;
pub(crate) use input::Input;
pub(crate) use server::{Listener, Routes, serve};
pub(crate) use table::{Key, Table};
