//! The key stores and trust stores of a node's listeners, which change with files and settings.
//!
//! # Non-obvious
//! - A node needs its stores to reach the quorum, and so before it has the metadata with its
//!   dynamic settings. It therefore keeps a copy of them in a file. Without the copy, a restart
//!   would fail once the certificate in the properties file has expired.
//! - A dynamic setting that has become unusable does not stop startup, because only a running
//!   broker can delete it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::tls::{self, ClientTls, Explain, ServerTls};
use super::{SecurityError, files};
use crate::{BrokerConfig, Overrides, SecurityProperties, StoreKey};

/// The copy of the dynamic settings, in the first log directory.
const COPY_NAME: &str = ".ringlog-tls.json";
/// A listener has ten keys, and the protocol limits a value to 32 KiB.
const COPY_SIZE_MAX: usize = 16 << 20;

/// Shared by all shards. Every method but [`ListenerStores::want`] blocks.
pub struct ListenerStores {
    config: Arc<BrokerConfig>,
    /// The latest dynamic settings. It is never locked during I/O.
    wanted: Mutex<Overrides>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    endpoints: Vec<Endpoint>,
    /// The content of the copy.
    saved: Overrides,
    /// Whether the failure to write the copy was logged.
    has_reported: bool,
}

/// One use of a listener's stores.
struct Endpoint {
    listener: String,
    tls: Tls,
    /// The dynamic settings of the listener that `tls` was last given.
    overrides: Overrides,
}

enum Tls {
    Server(ServerTls),
    /// Connects to the same listener of other nodes.
    Client(ClientTls),
}

impl ListenerStores {
    /// Starts with the dynamic settings in the copy.
    pub fn open(config: Arc<BrokerConfig>) -> ListenerStores {
        let saved = read_copy(&config).unwrap_or_else(|error| {
            logging::warn!("ignoring the copy of the dynamic TLS settings: {error}");
            Overrides::new()
        });
        ListenerStores {
            config,
            wanted: Mutex::new(saved.clone()),
            state: Mutex::new(State {
                saved,
                ..State::default()
            }),
        }
    }

    /// Loads the accepting side of a listener, and keeps it current.
    pub fn server(&self, listener: &str) -> Result<ServerTls, SecurityError> {
        self.add(listener, ServerTls::load, Tls::Server)
    }

    /// Loads the connecting side of a listener, and keeps it current.
    pub fn client(&self, listener: &str) -> Result<ClientTls, SecurityError> {
        self.add(listener, ClientTls::load, Tls::Client)
    }

    fn add<T: Clone>(
        &self,
        listener: &str,
        load: fn(&SecurityProperties) -> Result<T, SecurityError>,
        variant: fn(T) -> Tls,
    ) -> Result<T, SecurityError> {
        let mut overrides = of_listener(&lock(&self.wanted), listener);
        let loaded = match load(&self.config.listener_properties_with(listener, &overrides)) {
            Err(error) if !overrides.is_empty() => {
                logging::error!(%listener, "using the static TLS settings, because the dynamic \
                    ones are unusable: {error}");
                overrides.clear();
                load(&self.config.listener_properties(listener))?
            }
            loaded => loaded?,
        };
        lock(&self.state).endpoints.push(Endpoint {
            listener: listener.to_owned(),
            tls: variant(loaded.clone()),
            overrides,
        });
        Ok(loaded)
    }

    /// Sets the dynamic settings for the next refresh. `latest` runs under a lock, so that an older
    /// value cannot replace a newer one.
    pub fn want(&self, latest: impl FnOnce() -> Overrides) {
        let mut wanted = lock(&self.wanted);
        *wanted = latest();
    }

    /// Applies changed files and settings, and returns the number of reloads. An endpoint whose
    /// stores are unusable keeps its previous ones, and the error is logged once.
    pub fn refresh(&self) -> u64 {
        let mut state = lock(&self.state);
        let wanted = lock(&self.wanted).clone();
        let mut count = 0;
        for endpoint in &mut state.endpoints {
            let reloaded = endpoint.refresh(&self.config, &wanted);
            let listener = &endpoint.listener;
            match reloaded {
                Ok(false) => {}
                Ok(true) => {
                    count += 1;
                    logging::info!(%listener, "loaded changed certificates");
                }
                Err(error) => logging::warn!(%listener, "keeping the previous keys: {error}"),
            }
        }
        if state.saved != wanted {
            match write_copy(&self.config, &wanted) {
                Ok(()) => (state.saved, state.has_reported) = (wanted, false),
                Err(_) if state.has_reported => {}
                Err(error) => {
                    state.has_reported = true;
                    logging::error!("a restart would begin with older TLS settings: {error}");
                }
            }
        }
        count
    }

    /// Checks that the listeners of the keys `named` can use `wanted` in place of `current`.
    pub fn validate(
        &self,
        current: &Overrides,
        wanted: &Overrides,
        named: &BTreeSet<String>,
        explain: Explain,
    ) -> Result<(), SecurityError> {
        let uses = |listener: &str| {
            let state = lock(&self.state);
            let own = state.endpoints.iter();
            let own = own.filter(|it| it.listener.eq_ignore_ascii_case(listener));
            own.map(|it| matches!(it.tls, Tls::Client(_)))
                .reduce(|one, other| one || other)
        };
        let mut listeners = BTreeSet::new();
        for (name, key) in named
            .iter()
            .filter_map(|it| Some((it, StoreKey::parse(it)?)))
        {
            if let Some(text) = wanted.get(name) {
                check_value(name, text, uses(&key.listener).is_some())?;
            }
            listeners.insert(key.listener);
        }
        for listener in &listeners {
            let Some(is_between_nodes) = uses(listener) else {
                continue;
            };
            let properties = self.config.listener_properties_with(listener, wanted);
            ServerTls::load(&properties)?;
            if is_between_nodes {
                self.check_between_nodes(listener, current, wanted, explain)?;
            } else {
                tls::trusted_certificates(&properties)?;
            }
        }
        Ok(())
    }

    /// Rejects a change that would lock this node out. The other nodes are assumed to trust what
    /// this one has trusted until now.
    fn check_between_nodes(
        &self,
        listener: &str,
        current: &Overrides,
        wanted: &Overrides,
        explain: Explain,
    ) -> Result<(), SecurityError> {
        let is_of_trust = |name: &str| {
            StoreKey::parse(name).is_some_and(|it| it.key.name.starts_with("ssl.truststore."))
        };
        let keys = wanted.iter().filter(|(name, _)| !is_of_trust(name));
        let trust = current.iter().filter(|(name, _)| is_of_trust(name));
        let with_old_trust: Overrides = keys
            .chain(trust)
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect();
        let [new, old] = [wanted, &with_old_trust]
            .map(|overrides| self.config.listener_properties_with(listener, overrides));
        // The previous trust store may be gone.
        let old = tls::trusted_certificates(&old).is_ok().then_some(old);
        for properties in [Some(new), old].iter().flatten() {
            if let Some(reason) = tls::why_not_self_compatible(properties, explain)? {
                return Err(SecurityError::new(format!(
                    "the nodes could not connect to each other over the listener {listener}: \
                     {reason}. To replace a CA, first add the new one to every trust store"
                )));
            }
        }
        Ok(())
    }
}

impl Endpoint {
    fn refresh(
        &mut self,
        config: &BrokerConfig,
        wanted: &Overrides,
    ) -> Result<bool, SecurityError> {
        let overrides = of_listener(wanted, &self.listener);
        if overrides != self.overrides {
            let properties = config.listener_properties_with(&self.listener, &overrides);
            match &self.tls {
                Tls::Server(tls) => tls.set_stores(properties),
                Tls::Client(tls) => tls.set_stores(properties),
            }
            self.overrides = overrides;
        }
        match &self.tls {
            Tls::Server(tls) => tls.reload(),
            Tls::Client(tls) => tls.reload(),
        }
    }
}

fn check_value(name: &str, text: &str, has_listener: bool) -> Result<(), SecurityError> {
    let path = text.trim();
    let problem = if !has_listener {
        "this broker has no such TLS listener; use the name of one, in lowercase"
    } else if name.ends_with(".location") && files::is_special(path.as_ref()) {
        // Reading a pipe could block every later reload.
        "the path is not a regular file; name the store's file"
    } else {
        return Ok(());
    };
    let name: String = name.chars().take(200).collect();
    Err(SecurityError::new(format!("`{name}`: {problem}")))
}

fn of_listener(overrides: &Overrides, listener: &str) -> Overrides {
    let mut own = overrides.clone();
    own.retain(|name, _| StoreKey::parse(name).is_some_and(|it| it.is_of(listener)));
    own
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn copy_path(config: &BrokerConfig) -> PathBuf {
    config.log_dirs[0].join(COPY_NAME)
}

fn read_copy(config: &BrokerConfig) -> Result<Overrides, SecurityError> {
    let path = copy_path(config);
    if !files::exists(&path) {
        return Ok(Overrides::new());
    }
    // The parser's message could quote a password.
    serde_json::from_slice(&files::read(&path, COPY_SIZE_MAX)?)
        .map_err(|_| SecurityError::new(format!("{} is corrupt; delete it", path.display())))
}

fn write_copy(config: &BrokerConfig, overrides: &Overrides) -> Result<(), SecurityError> {
    let text = serde_json::to_vec(overrides).expect("a map of strings is valid JSON");
    files::write_private(&copy_path(config), &text)
}
