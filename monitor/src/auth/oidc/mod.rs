//! Single sign-on with OpenID Connect.
//!
//! Responses are parsed here, and `openidconnect` supplies only the cryptography. Its typed
//! responses reject a login for any irregular field, even an unused one such as `amr`.

mod claims;
mod endpoints;
mod provider;
mod settings;
mod token;

pub(crate) use provider::{Login, LoginSecret, Provider};
pub(crate) use settings::OidcSettings;
