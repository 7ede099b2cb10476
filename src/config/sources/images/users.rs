//! The SASL users and logins of Bitnami's image.

use std::collections::BTreeSet;

use super::derivation::{Derivation, Derived, bitnami_default, failure};
use crate::cluster::ClusterConfig;
use crate::error::Place;
use crate::jaas::{self, JaasFile, LoginModule, Options};
use crate::security_keys::logins::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use crate::security_keys::per_listener::PREFIX;
use crate::security_keys::{MECHANISMS, enabled_mechanisms};
use crate::{Secret, SecurityProtocol};

const MECHANISMS_DEFAULT: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

const USER_COUNT_MAX: usize = 1000;

/// The limit of the metadata for a user's name, in bytes.
const NAME_SIZE_MAX: usize = 1024;

/// A user whose SCRAM credential becomes part of the first metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScramUser {
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: String,
    pub name: String,
    pub password: Secret,
}

#[derive(Clone)]
struct User {
    name: String,
    password: String,
    place: Place,
}

impl User {
    fn new(name: &str, password: &str, place: &Place) -> Derived<User> {
        if name.len() > NAME_SIZE_MAX {
            let reason = format!("a user's name has at most {NAME_SIZE_MAX} bytes");
            return Err(failure(place, reason));
        }
        Ok(User {
            name: name.to_owned(),
            password: password.to_owned(),
            place: place.clone(),
        })
    }

    fn for_scram(&self, mechanism: &str) -> ScramUser {
        ScramUser {
            mechanism: mechanism.to_owned(),
            name: self.name.clone(),
            password: Secret::new(self.password.clone()),
        }
    }
}

impl Derivation<'_> {
    /// Returns the image's JAAS file, which replaces the users of PLAIN and the logins.
    pub(super) fn users(&mut self) -> Derived<Option<JaasFile>> {
        if !self.is_bitnami {
            return Ok(None);
        }
        let cluster = ClusterConfig::of(self.settings);
        let listeners = self.listeners_with(SecurityProtocol::has_sasl);
        // A controller may write the first metadata for brokers whose listeners it does not know.
        if !listeners.is_empty() || !cluster.is_broker {
            self.scram_users(&listeners)?;
        }
        if listeners.is_empty() {
            return Ok(None);
        }
        self.set(
            MECHANISMS,
            &MECHANISMS_DEFAULT.join(","),
            &bitnami_default(),
        )?;
        let path = self.bitnami_file("kafka_jaas.conf")?;
        let file = path.map(|path| JaasFile::read(self.host, &path));
        let file = file.transpose().map_err(|it| failure(&Place::Whole, it))?;
        for listener in &listeners {
            let is_controller = listener.eq_ignore_ascii_case(&cluster.controller_listener_name);
            if is_controller && self.place_of(CONTROLLER_MECHANISM).is_some() {
                let mechanism = self.settings.text(CONTROLLER_MECHANISM).to_owned();
                let key = format!("{PREFIX}{listener}.{MECHANISMS}");
                self.set(&key, &mechanism, &bitnami_default())?;
            }
            if file.is_some() {
                continue;
            }
            let own = if is_controller {
                self.own_user("KAFKA_CONTROLLER", "controller_user")?
            } else if listener.eq_ignore_ascii_case(&cluster.inter_broker_listener) {
                self.inter_broker_user()?
            } else {
                None
            };
            self.login_entries(listener, own.as_ref(), !is_controller)?;
        }
        Ok(file)
    }

    fn scram_users(&mut self, listeners: &[String]) -> Derived {
        let is_scram = |name: &str| LoginModule::of_mechanism(name) == Some(LoginModule::Scram);
        let mut mechanisms: BTreeSet<String> = match self.place_of(MECHANISMS) {
            Some(_) => (self.settings.list(MECHANISMS).iter().cloned()).collect(),
            None => MECHANISMS_DEFAULT.map(str::to_owned).into(),
        };
        mechanisms.extend((listeners.iter()).flat_map(|it| enabled_mechanisms(self.settings, it)));
        let mechanisms = mechanisms.iter().map(|it| it.to_ascii_uppercase());
        let mut users = Vec::new();
        for mechanism in mechanisms
            .filter(|it| is_scram(it))
            .collect::<BTreeSet<_>>()
        {
            users.extend(self.clients()?.iter().map(|it| it.for_scram(&mechanism)));
        }
        let mechanism = (self.settings.text(INTER_BROKER_MECHANISM)).to_ascii_uppercase();
        if is_scram(&mechanism) {
            users.extend(self.inter_broker_user()?.map(|it| it.for_scram(&mechanism)));
        }
        self.settings.first_metadata_mut().scram_users = users;
        Ok(())
    }

    /// Sets `sasl.jaas.config` for each password mechanism of a listener. `own` is the user with
    /// which nodes log in to it.
    fn login_entries(&mut self, listener: &str, own: Option<&User>, has_clients: bool) -> Derived {
        for mechanism in enabled_mechanisms(self.settings, listener) {
            let module = LoginModule::of_mechanism(&mechanism);
            let Some(module @ (LoginModule::Plain | LoginModule::Scram)) = module else {
                continue;
            };
            let mut users = Vec::new();
            if module == LoginModule::Plain && has_clients {
                users = self.clients()?;
            }
            users.extend(own.cloned());
            let Some(first) = users.first() else {
                continue;
            };
            let mut options = Options::new();
            for user in users.iter().filter(|_| module == LoginModule::Plain) {
                options.insert(format!("user_{}", user.name), user.password.clone());
            }
            if let Some(own) = own {
                options.insert("username".to_owned(), own.name.clone());
                options.insert("password".to_owned(), own.password.clone());
            }
            let mechanism = mechanism.to_ascii_lowercase();
            let key = format!("{PREFIX}{listener}.{mechanism}.{}", jaas::KEY);
            self.set(&key, &module.entry(&options), &first.place)?;
        }
        Ok(())
    }

    fn inter_broker_user(&mut self) -> Derived<Option<User>> {
        self.own_user("KAFKA_INTER_BROKER", "user")
    }

    fn own_user(&mut self, prefix: &str, default_name: &str) -> Derived<Option<User>> {
        let Some(password) = self.take(&format!("{prefix}_PASSWORD"))? else {
            return Ok(None);
        };
        let name = self.take(&format!("{prefix}_USER"))?;
        let name = name.as_ref().map_or(default_name, |it| &it.value);
        User::new(name, &password.value, &password.place).map(Some)
    }

    fn clients(&mut self) -> Derived<Vec<User>> {
        let mut list = |name, old_name| match self.take(name)? {
            None => self.take(old_name),
            found => Ok(found),
        };
        let names = list("KAFKA_CLIENT_USERS", "KAFKA_BROKER_USER")?;
        let passwords = list("KAFKA_CLIENT_PASSWORDS", "KAFKA_BROKER_PASSWORD")?;
        let Some(place) = names.as_ref().or(passwords.as_ref()).map(|it| &it.place) else {
            return Ok(Vec::new());
        };
        let [names, passwords] = [&names, &passwords].map(|variable| {
            let text = variable.as_ref().map_or("", |it| &it.value);
            let words = text.split([',', ';', ' ', '\t', '\n', '\r']);
            words.filter(|it| !it.is_empty()).collect::<Vec<_>>()
        });
        if names.len() != passwords.len() || names.len() > USER_COUNT_MAX {
            let reason = format!(
                "KAFKA_CLIENT_USERS has {} entries and KAFKA_CLIENT_PASSWORDS has {}; give one \
                 password for each of at most {USER_COUNT_MAX} users. Commas, semicolons and \
                 spaces separate the entries",
                names.len(),
                passwords.len()
            );
            return Err(failure(place, reason));
        }
        let pairs = names.into_iter().zip(passwords);
        pairs.map(|(name, it)| User::new(name, it, place)).collect()
    }
}
