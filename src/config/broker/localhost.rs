//! The clients that reach a broker through a forwarded port, as a container's host does.

use std::net::IpAddr;

use crate::{BrokerConfig, ConfigErrors, Settings};

const CLIENTS: &str = "advertised.localhost.clients";

pub(super) fn check(settings: &Settings) -> Result<(), ConfigErrors> {
    let mut entries = settings.list(CLIENTS).iter();
    let Some(index) = entries.position(|it| it.parse::<IpAddr>().is_err()) else {
        return Ok(());
    };
    let reason = format!("entry {} is not an IP address", index + 1);
    Err(settings.mistake(CLIENTS, reason, "write, for example, 172.17.0.1,::1"))
}

impl BrokerConfig {
    /// Returns whether `client` is given `localhost` instead of the machine's name on a listener.
    #[doc(hidden)]
    pub fn advertises_localhost(&self, listener: &str, client: IpAddr) -> bool {
        let mut advertised = self.advertised_listeners.iter();
        let entries = self.settings.list(CLIENTS).iter();
        let mut clients = entries.filter_map(|it| it.parse::<IpAddr>().ok());
        advertised.any(|it| it.name == listener && it.host.is_empty())
            && clients.any(|it| it.to_canonical() == client.to_canonical())
    }
}
