//! The settings that the scripts of Kafka's official image and of Bitnami's derive from variables.
//!
//! A derived setting overrides the file, and yields to a variable or an `-o` for the key itself. A
//! default of an image applies only to a key that is not set at all.
//!
//! # Non-obvious
//! - Bitnami's defaults and directories apply only if one of its variables is set, because the
//!   images disagree: Bitnami's requires client certificates by default.
//! - The default passwords of older Bitnami images are never used.

mod derivation;
mod stores;
mod users;
mod variables;

pub(crate) use derivation::derive;
pub(crate) use users::ScramUser;
pub(crate) use variables::{is_bitnami, is_image_variable, with_file_variables};
