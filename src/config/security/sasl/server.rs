//! The broker's side: the mechanisms of a listener and the exchange with one client.

use std::sync::Arc;

use super::kerberos::{Accepting, Acceptor};
use super::mechanism::{Mechanism, SUPPORTED, Settings};
use super::oauth::TokenValidator;
use super::outcome::{Rejection, Step};
use super::plain::PlainUsers;
use super::scram_exchange::{Challenged, StoredLogin, Tokens, random_nonce};
use crate::SecurityProperties;
use crate::security::SecurityError;
use crate::security::scram::{ScramCredential, ScramMechanism};

const MECHANISMS_KEY: &str = "sasl.enabled.mechanisms";

/// The SASL settings of one listener.
pub struct SaslServer {
    enabled: Vec<(Mechanism, Verifier)>,
}

#[derive(Clone)]
enum Verifier {
    Gssapi(Arc<Acceptor>),
    Plain(Arc<PlainUsers>),
    Scram(ScramMechanism),
    OAuthBearer(Arc<TokenValidator>),
}

impl SaslServer {
    /// Validates a listener's settings. Blocks while it reads a keytab or fetches a key set.
    pub fn load(properties: &SecurityProperties) -> Result<SaslServer, SecurityError> {
        let invalid = |reason: String| {
            SecurityError::new(format!(
                "{}: {reason}",
                properties.full_name(MECHANISMS_KEY)
            ))
        };
        let names = properties.get(MECHANISMS_KEY).unwrap_or_default();
        let names = names.split(',').map(str::trim).filter(|it| !it.is_empty());
        let mechanisms: Result<Vec<_>, _> = names.map(Mechanism::parse).collect();
        let mut enabled: Vec<(Mechanism, Verifier)> = Vec::new();
        for mechanism in mechanisms.map_err(|error| invalid(error.to_string()))? {
            if enabled.iter().any(|(known, _)| *known == mechanism) {
                continue;
            }
            let settings = Settings {
                properties,
                mechanism,
            };
            // Every mechanism rejects a login module whose checks Ringlog would skip.
            super::jaas::options(&settings)?;
            let verifier = match mechanism {
                Mechanism::Gssapi => Verifier::Gssapi(Arc::new(Acceptor::load(&settings)?)),
                Mechanism::Plain => Verifier::Plain(Arc::new(PlainUsers::load(&settings)?)),
                Mechanism::Scram(mechanism) => Verifier::Scram(mechanism),
                Mechanism::OAuthBearer => {
                    Verifier::OAuthBearer(Arc::new(TokenValidator::load(&settings)?))
                }
            };
            enabled.push((mechanism, verifier));
        }
        if enabled.is_empty() {
            return Err(invalid(format!(
                "no mechanism is enabled; list {SUPPORTED}"
            )));
        }
        Ok(SaslServer { enabled })
    }

    /// Returns the names of the enabled mechanisms, in the configured order.
    pub fn mechanisms(&self) -> Vec<&'static str> {
        self.enabled.iter().map(|(it, _)| it.name()).collect()
    }

    /// Starts an exchange, or returns `None` if `mechanism` is not enabled.
    pub fn start(&self, mechanism: &str) -> Option<ServerExchange> {
        let (mechanism, verifier) = self.enabled.iter().find(|(it, _)| it.name() == mechanism)?;
        Some(ServerExchange {
            mechanism: *mechanism,
            state: State::Started(verifier.clone()),
            deferred: None,
            has_delegation_token: false,
        })
    }

    /// Refreshes the OAUTHBEARER key set if that is due. It blocks, so call it about once a second
    /// from a thread that serves no requests.
    pub fn maintain(&self, now_ms: i64) -> Result<(), SecurityError> {
        for (_, verifier) in &self.enabled {
            if let Verifier::OAuthBearer(validator) = verifier {
                validator.jwks.maintain(now_ms)?;
            }
        }
        Ok(())
    }
}

/// One attempt to authenticate. It takes at most three messages.
pub struct ServerExchange {
    mechanism: Mechanism,
    state: State,
    /// The response to the client's acknowledgement of an OAUTHBEARER error challenge.
    deferred: Option<Rejection>,
    has_delegation_token: bool,
}

enum State {
    Started(Verifier),
    Challenged(Box<Challenged>),
    Accepting(Box<Accepting>),
    Ended,
}

impl ServerExchange {
    /// Returns whether [`ServerExchange::step`] can block. It then needs no SCRAM credentials.
    pub fn may_block(&self) -> bool {
        self.mechanism == Mechanism::Gssapi
    }

    /// Returns whether the last step has a token for the client, which may be empty.
    pub fn has_final_token(&self) -> bool {
        self.mechanism != Mechanism::Gssapi
    }

    /// Handles the client's next message. `scram` looks up a user's stored credential.
    pub fn step(
        &mut self,
        message: &[u8],
        now_ms: i64,
        scram: &dyn Fn(ScramMechanism, &str) -> Option<ScramCredential>,
    ) -> Result<Step, Rejection> {
        self.step_with_tokens(message, now_ms, scram, &|_, _| None)
    }

    /// Returns whether the client logs in with a delegation token.
    pub fn has_delegation_token(&self) -> bool {
        self.has_delegation_token
    }

    /// Returns the credential or token that a SCRAM client has been challenged to prove.
    pub fn challenged_login(&self) -> Option<&StoredLogin> {
        match &self.state {
            State::Challenged(state) => Some(&state.login),
            _ => None,
        }
    }

    /// As [`ServerExchange::step`], where SCRAM also accepts the delegation tokens of `tokens`.
    pub fn step_with_tokens(
        &mut self,
        message: &[u8],
        now_ms: i64,
        scram: &dyn Fn(ScramMechanism, &str) -> Option<ScramCredential>,
        tokens: Tokens<'_>,
    ) -> Result<Step, Rejection> {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::Started(Verifier::Gssapi(acceptor)) => {
                let (state, challenge) = Accepting::new(&acceptor, message)?;
                self.state = State::Accepting(Box::new(state));
                Ok(Step::Challenge(challenge))
            }
            State::Accepting(mut state) => {
                let step = state.step(message)?;
                if let Step::Challenge(_) = step {
                    self.state = State::Accepting(state);
                }
                Ok(step)
            }
            State::Started(Verifier::Plain(users)) => users.authenticate(message),
            State::Started(Verifier::Scram(mechanism)) => {
                let (state, challenge) =
                    Challenged::new(mechanism, message, &random_nonce(), scram, tokens)?;
                self.has_delegation_token = state.expires_at_ms.is_some();
                self.state = State::Challenged(Box::new(state));
                Ok(Step::Challenge(challenge))
            }
            State::Started(Verifier::OAuthBearer(validator)) => {
                validator.authenticate(message, now_ms, &mut self.deferred)
            }
            State::Challenged(state) => match state.finish(message)? {
                Step::Done {
                    user,
                    expires_at_ms: Some(at_ms),
                    ..
                } if at_ms < now_ms => {
                    let reason = "the delegation token has expired";
                    Err(Rejection::invalid_credentials(self.mechanism, reason).of(&user))
                }
                step => Ok(step),
            },
            State::Ended => Err(self.deferred.take().unwrap_or_else(|| {
                Rejection::invalid_credentials(self.mechanism, "the exchange has already ended")
            })),
        }
    }

    /// Returns the rejection that the next step will return. A client that disconnects after an
    /// OAUTHBEARER error challenge never takes that step, but its failure belongs in the audit log.
    pub fn pending_rejection(&self) -> Option<&Rejection> {
        self.deferred.as_ref()
    }
}
