//! A rustls configuration that is rebuilt when its files or settings change.

use std::sync::{Arc, Mutex, PoisonError, RwLock};

use rustls::sign::CertifiedKey;

use super::identity;
use super::sources::{Source, Sources};
use crate::SecurityProperties;
use crate::security::{SecurityError, files};

/// Builds a configuration from the settings, the own key and the trust store.
pub(super) type Build<C> =
    fn(&SecurityProperties, Option<CertifiedKey>, Option<&Source>) -> Result<C, SecurityError>;

pub(super) struct Reloadable<C> {
    needs_trust: bool,
    build: Build<C>,
    /// Shards lock it only to clone the pointer. Reloading never holds it during I/O.
    current: RwLock<Arc<C>>,
    loaded: Mutex<Loaded>,
}

/// What the current configuration was built from.
struct Loaded {
    /// Newer than the configuration while `fingerprint` is empty.
    properties: SecurityProperties,
    fingerprint: Vec<u8>,
    /// The end of the own certificate's validity, in seconds since the Unix epoch.
    valid_until: i64,
    /// The error of the latest reload.
    reported: Option<SecurityError>,
}

impl<C> Reloadable<C> {
    pub(super) fn load(
        properties: &SecurityProperties,
        needs_trust: bool,
        build: Build<C>,
    ) -> Result<Reloadable<C>, SecurityError> {
        let sources = Sources::read(properties, needs_trust)?;
        let (config, loaded) = assemble(properties, &sources, build, files::now_seconds())?;
        Ok(Reloadable {
            needs_trust,
            build,
            current: RwLock::new(Arc::new(config)),
            loaded: Mutex::new(loaded),
        })
    }

    pub(super) fn current(&self) -> Arc<C> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes the next reload build the configuration from `properties`.
    pub(super) fn set_properties(&self, properties: SecurityProperties) {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        loaded.properties = properties;
        loaded.fingerprint.clear();
        loaded.reported = None;
    }

    /// Returns whether the configuration was replaced. An error is not repeated while it persists.
    pub(super) fn reload(&self, now: i64) -> Result<bool, SecurityError> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let result = self.replace_if_changed(&mut loaded, now);
        let before = std::mem::replace(&mut loaded.reported, result.clone().err());
        match result {
            Err(error) if before.as_ref() == Some(&error) => Ok(false),
            result => result,
        }
    }

    fn replace_if_changed(&self, loaded: &mut Loaded, now: i64) -> Result<bool, SecurityError> {
        let sources = Sources::read(&loaded.properties, self.needs_trust)?;
        if sources.fingerprint() == loaded.fingerprint && now <= loaded.valid_until {
            return Ok(false);
        }
        let (config, new) = assemble(&loaded.properties, &sources, self.build, now)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
        *loaded = new;
        Ok(true)
    }
}

fn assemble<C>(
    properties: &SecurityProperties,
    sources: &Sources,
    build: Build<C>,
    now: i64,
) -> Result<(C, Loaded), SecurityError> {
    let identity = identity::load(sources, properties, now)?;
    let loaded = Loaded {
        properties: properties.clone(),
        fingerprint: sources.fingerprint(),
        valid_until: identity.as_ref().map_or(i64::MAX, |it| it.valid_until),
        reported: None,
    };
    let key = identity.map(|identity| identity.key);
    Ok((build(properties, key, sources.trust.as_ref())?, loaded))
}
