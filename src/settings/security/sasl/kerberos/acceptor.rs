//! The broker's side of an exchange (RFC 4752, section 3.2).

use super::configuration;
use super::gss::{Context, Credential};
use super::library::Library;
use super::options::{KerberosOptions, Location, check_keytab};
use super::rules::Rules;
use crate::security::SecurityError;
use crate::security::sasl::jaas::{self, LoginModule};
use crate::security::sasl::mechanism::{Mechanism, Settings};
use crate::security::sasl::outcome::{Rejection, Step, printable};

const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// The bit for "no security layer", and the size limit of 0 that goes with it.
pub(super) const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// The service principal of a listener, and its rules. All shards share it.
pub(in crate::security::sasl) struct Acceptor {
    library: &'static Library,
    principal: String,
    keytab: Location,
    rules: Rules,
}

impl Acceptor {
    /// Loads the library and checks the keytab.
    pub(in crate::security::sasl) fn load(
        settings: &Settings<'_>,
    ) -> Result<Acceptor, SecurityError> {
        let invalid = |reason: String| settings.error(jaas::KEY, &reason);
        let mut options = KerberosOptions::read(settings)?;
        let Some(keytab) = options.keytab.clone() else {
            return Err(invalid(format!(
                "Kerberos (GSSAPI, Kafka's default mechanism) needs `{} required useKeyTab=true \
                 keyTab=\"PATH\" principal=\"kafka/HOST@REALM\";`, or set {} to other mechanisms",
                LoginModule::Kerberos.class(),
                settings.properties.full_name("sasl.enabled.mechanisms"),
            )));
        };
        let (library, krb5) = configuration::open().map_err(SecurityError::new)?;
        options.complete_principal(&krb5).map_err(invalid)?;
        let principal = options.principal.expect("a keytab has a principal");
        check_keytab(library, &principal, &keytab).map_err(invalid)?;
        // As in Kafka, DEFAULT matches nothing if there is no default realm.
        let default_realm = krb5.default_realm().unwrap_or_default();
        let rules = Rules::parse(settings.get(RULES_KEY).unwrap_or("DEFAULT"), &default_realm);
        Ok(Acceptor {
            library,
            principal,
            keytab,
            rules: rules.map_err(|error| settings.error(RULES_KEY, &error.to_string()))?,
        })
    }
}

/// An exchange in which the client's ticket has been verified.
pub(in crate::security::sasl) struct Accepting {
    context: Context,
    /// The client's principal.
    principal: String,
    user: String,
    has_offered: bool,
}

fn reject(reason: &str) -> Rejection {
    Rejection::invalid_credentials(Mechanism::Gssapi, &printable(reason))
}

impl Accepting {
    /// Handles the client's first token, and returns the challenge.
    pub(in crate::security::sasl) fn new(
        acceptor: &Acceptor,
        token: &[u8],
    ) -> Result<(Accepting, Vec<u8>), Rejection> {
        let (library, service) = (acceptor.library, &acceptor.principal);
        if token.is_empty() {
            return Err(reject("the client sent no Kerberos ticket"));
        }
        let keys = Credential::of_keytab(library, service, acceptor.keytab.name());
        let keys = keys.map_err(|it| reject(&format!("cannot read the broker's keytab: {it}")))?;
        let mut context = Context::new(library);
        let accepted = context.accept(&keys, token);
        let (principal, proof) =
            accepted.map_err(|it| reject(&format!("{service} cannot accept the ticket: {it}")))?;
        let user = acceptor.rules.apply(&principal);
        let user = user.map_err(|it| reject(&format!("{RULES_KEY}: {it}")).of(&principal))?;
        let mut accepting = Accepting {
            context,
            principal,
            user,
            has_offered: false,
        };
        // Java's client does not ask the broker to prove its identity.
        let challenge = if proof.is_empty() {
            accepting.offer()?
        } else {
            proof
        };
        Ok((accepting, challenge))
    }

    fn reject(&self, reason: &str) -> Rejection {
        reject(reason).of(&self.principal)
    }

    fn offer(&mut self) -> Result<Vec<u8>, Rejection> {
        self.has_offered = true;
        let offer = self.context.wrap(&NO_SECURITY_LAYER);
        offer.map_err(|error| self.reject(&error.to_string()))
    }

    /// Handles a later message. As in Kafka, an authorization ID is ignored.
    pub(in crate::security::sasl) fn step(&mut self, message: &[u8]) -> Result<Step, Rejection> {
        if !self.has_offered {
            if !message.is_empty() {
                return Err(self.reject("the client did not accept the broker's proof"));
            }
            return self.offer().map(Step::Challenge);
        }
        let choice = self.context.unwrap(message);
        let choice = choice.map_err(|it| self.reject(&format!("invalid final token: {it}")))?;
        if choice.len() < NO_SECURITY_LAYER.len() || choice[0] != NO_SECURITY_LAYER[0] {
            return Err(self.reject("the client asks for a SASL security layer; use SASL_SSL"));
        }
        Ok(Step::Done {
            response: Vec::new(),
            user: std::mem::take(&mut self.user),
            expires_at_ms: None,
        })
    }
}
