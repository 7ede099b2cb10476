//! The options in a mechanism's `sasl.jaas.config`.

use super::mechanism::Settings;
pub(super) use crate::jaas::{KEY, LoginModule, Options, parse};
use crate::security::SecurityError;

/// Returns the options of the mechanism's login module, or none if the setting is absent.
pub(super) fn options(settings: &Settings<'_>) -> Result<Options, SecurityError> {
    let parsed = settings.get(KEY).map_or(Ok(Options::new()), parse);
    parsed.map_err(|reason| settings.error(KEY, &reason))
}
