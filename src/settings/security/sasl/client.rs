//! The client's side: its credentials and the exchange with one broker.

use std::sync::Arc;

use super::jaas::{self, LoginModule};
use super::mechanism::{Mechanism, Settings};
use super::outcome::{LoginError, excerpt};
use super::scram_exchange::{ScramLogin, random_nonce, verify_broker};
use super::token_source::TokenSource;
use super::{oauth, plain};
use crate::config::SecurityProperties;
use crate::security::SecurityError;

/// A mechanism and its credentials. Clones share the cached token or salted password.
#[derive(Clone)]
pub struct SaslClient {
    login: Login,
}

#[derive(Clone)]
enum Login {
    /// The only message of the exchange.
    Plain(Arc<[u8]>),
    Scram(Arc<ScramLogin>),
    OAuthBearer(Arc<TokenSource>),
}

impl SaslClient {
    /// Reads the credentials for `mechanism` from `<mechanism>.sasl.jaas.config` or
    /// `sasl.jaas.config`. `sasl.username` and `sasl.password` override its options.
    pub fn load(
        properties: &SecurityProperties,
        mechanism: &str,
    ) -> Result<SaslClient, SecurityError> {
        let mechanism =
            Mechanism::parse(mechanism).map_err(|it| SecurityError::new(it.to_string()))?;
        let settings = Settings {
            properties,
            mechanism,
        };
        let login = match mechanism {
            Mechanism::Plain => {
                let (user, password) = user_and_password(&settings, LoginModule::Plain)?;
                Login::Plain(plain::client_message(&user, &password).into())
            }
            Mechanism::Scram(mechanism) => {
                let (user, password) = user_and_password(&settings, LoginModule::Scram)?;
                Login::Scram(Arc::new(ScramLogin::new(mechanism, &user, &password)))
            }
            Mechanism::OAuthBearer => Login::OAuthBearer(Arc::new(TokenSource::load(&settings)?)),
        };
        Ok(SaslClient { login })
    }

    pub fn mechanism(&self) -> &'static str {
        match &self.login {
            Login::Plain(_) => Mechanism::Plain.name(),
            Login::Scram(login) => login.mechanism.name(),
            Login::OAuthBearer(_) => Mechanism::OAuthBearer.name(),
        }
    }

    /// Returns whether [`SaslClient::start`] can block.
    pub fn may_block(&self) -> bool {
        matches!(self.login, Login::OAuthBearer(_))
    }

    /// Starts an exchange and returns its first message. For OAUTHBEARER it reads a file or may
    /// call the identity provider, so it must not run on a reactor.
    pub fn start(&self, now_ms: i64) -> Result<(ClientExchange, Vec<u8>), LoginError> {
        let (state, message) = match &self.login {
            Login::Plain(message) => (State::SentPassword, message.to_vec()),
            Login::Scram(login) => {
                let nonce = random_nonce();
                let message = login.first_message(&nonce);
                (State::SentNonce(Arc::clone(login), nonce), message)
            }
            Login::OAuthBearer(source) => {
                let message = source.first_message(now_ms)?;
                (State::SentToken(Arc::clone(source)), message)
            }
        };
        Ok((ClientExchange { state }, message))
    }
}

fn user_and_password(
    settings: &Settings<'_>,
    module: LoginModule,
) -> Result<(String, String), SecurityError> {
    let (options, module) = (jaas::options(settings)?, module.class());
    let get = |option: &str| {
        let value = settings.get(&format!("sasl.{option}"));
        let value = value.or(options.get(option).map(String::as_str));
        let value = value.filter(|value| !value.is_empty() && !value.contains('\0'));
        value.map(str::to_owned).ok_or_else(|| {
            let reason = format!(
                "{} needs a {option}; set it to `{module} required username=\"NAME\" \
                 password=\"PASSWORD\";`",
                settings.mechanism.name()
            );
            settings.error(jaas::KEY, &reason)
        })
    };
    Ok((get("username")?, get("password")?))
}

/// One attempt to authenticate. It sends at most two messages.
pub struct ClientExchange {
    state: State,
}

enum State {
    SentPassword,
    SentNonce(Arc<ScramLogin>, String),
    /// Holds the signature that the broker must respond with.
    SentProof(Vec<u8>),
    SentToken(Arc<TokenSource>),
    /// Holds the broker's error challenge.
    AcknowledgedError(String),
    Ended,
}

impl ClientExchange {
    /// Handles the broker's response. Returns the next message, or `None` once authenticated.
    pub fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::SentPassword | State::SentToken(_) if response.is_empty() => Ok(None),
            State::SentNonce(login, nonce) => {
                let (message, signature) = login.prove(&nonce, response)?;
                self.state = State::SentProof(signature);
                Ok(Some(message))
            }
            State::SentProof(signature) => verify_broker(response, &signature).map(|()| None),
            State::SentToken(source) => {
                source.mark_rejected();
                self.state = State::AcknowledgedError(excerpt(&String::from_utf8_lossy(response)));
                Ok(Some(oauth::SEPARATOR.into()))
            }
            State::AcknowledgedError(challenge) => Err(SecurityError::new(format!(
                "the broker rejected the token: {challenge}"
            ))),
            State::SentPassword | State::Ended => Err(SecurityError::new(
                "the broker sent an unexpected SASL challenge",
            )),
        }
    }
}
