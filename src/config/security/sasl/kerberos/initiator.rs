//! The client's side of an exchange (RFC 4752, section 3.1).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::acceptor::NO_SECURITY_LAYER;
use super::error::KerberosError;
use super::gss::{Context, Credential};
use super::login::{Login, ServiceTicket};
use crate::security::SecurityError;
use crate::security::sasl::outcome::{LoginError, printable};

/// An exchange in which the client has sent its ticket.
pub(in crate::security::sasl) struct Initiating {
    context: Context,
    ticket: Arc<ServiceTicket>,
    expected: Expected,
}

/// The broker's next message.
enum Expected {
    Proof,
    Offer,
    Success,
}

impl Initiating {
    /// Starts an exchange with the ticket that [`Login::fetch_ticket`] has got for `host`.
    pub(in crate::security::sasl) fn new(
        login: &Login,
        host: &str,
    ) -> Result<(Initiating, Vec<u8>), LoginError> {
        let failed = |reason: &str| LoginError {
            message: format!("cannot use the Kerberos ticket for {host}: {reason}"),
            is_retriable: true,
        };
        let ticket = login.ticket(host);
        let ticket = ticket.ok_or_else(|| failed("it has just been discarded"))?;
        let mut context = Context::new(login.library);
        let first = Credential::of_cache(login.library, &ticket.cache.name)
            .and_then(|tickets| context.initiate(Some(&tickets), &ticket.service, &[]));
        let first = first.map_err(|error| {
            ticket.is_rejected.store(true, Ordering::Relaxed);
            failed(&error.to_string())
        })?;
        let expected = Expected::Proof;
        let initiating = Initiating {
            context,
            ticket,
            expected,
        };
        Ok((initiating, first.token))
    }

    /// Handles the broker's response. Returns the next message, or `None` once authenticated.
    pub(in crate::security::sasl) fn step(
        &mut self,
        response: &[u8],
    ) -> Result<Option<Vec<u8>>, SecurityError> {
        self.try_step(response).map_err(|error| {
            let (service, error) = (self.ticket.service.trim_end_matches('@'), error.to_string());
            SecurityError::new(format!(
                "invalid Kerberos response from {service}: {}",
                printable(&error)
            ))
        })
    }

    fn try_step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, KerberosError> {
        match self.expected {
            Expected::Proof => {
                let last = self
                    .context
                    .initiate(None, &self.ticket.service, response)?;
                if !last.is_verified {
                    return Err(KerberosError::other("it did not prove its identity"));
                }
                self.expected = Expected::Offer;
                Ok(Some(last.token))
            }
            Expected::Offer => {
                let offer = self.context.unwrap(response)?;
                if offer.len() != NO_SECURITY_LAYER.len() || offer[0] & NO_SECURITY_LAYER[0] == 0 {
                    return Err(KerberosError::other("it requires a SASL security layer"));
                }
                self.expected = Expected::Success;
                self.context.wrap(&NO_SECURITY_LAYER).map(Some)
            }
            Expected::Success if response.is_empty() => {
                self.ticket.was_accepted.store(true, Ordering::Relaxed);
                Ok(None)
            }
            Expected::Success => Err(KerberosError::other("it sent a further challenge")),
        }
    }

    /// Discards the ticket, which the broker has rejected. Returns whether an earlier exchange has
    /// succeeded with it, in which case the broker probably has a new key.
    pub(in crate::security::sasl) fn discard_ticket(&self) -> bool {
        self.ticket.is_rejected.store(true, Ordering::Relaxed);
        self.ticket.was_accepted.load(Ordering::Relaxed)
    }
}
