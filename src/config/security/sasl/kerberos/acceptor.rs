//! The broker's side of an exchange (RFC 4752, section 3.2).

use super::configuration;
use super::error::KerberosError;
use super::gss::{Context, Credential};
use super::keytab::Keys;
use super::krb5::Krb5;
use super::library::Library;
use super::options::{KerberosOptions, Location, check_keytab};
use super::replays::{self, NotStored, Verified};
use super::rules::Rules;
use crate::KERBEROS_RULES_KEY as RULES_KEY;
use crate::security::sasl::jaas::{self, LoginModule};
use crate::security::sasl::mechanism::{Mechanism, Settings};
use crate::security::sasl::outcome::{Rejection, Step, printable};
use crate::security::{SecurityError, files};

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
        let keys = check_keytab(&krb5, &principal, &keytab).map_err(invalid)?;
        for weak in keys.weak_types().map_err(|it| invalid(it.to_string()))? {
            logging::warn!(
                "{principal} accepts tickets encrypted with {weak}, which Kafka rejects by \
                 default; remove that key from the keytab, or limit permitted_enctypes in \
                 krb5.conf to AES"
            );
        }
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

    /// Reads the keytab and krb5.conf. Returns the keys, and the allowed clock skew in seconds.
    fn read_files(&self) -> Result<(Credential, i64), KerberosError> {
        let krb5 = Krb5::new(self.library)?;
        let keytab = Keys::read(&krb5, &self.principal, self.keytab.name())?.copy_to_memory()?;
        let keys = Credential::of_keytab(self.library, &keytab.name)?;
        Ok((keys, krb5.clock_skew_seconds()?))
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

/// Rejects a login whose ticket may be valid.
fn fail(reason: &str) -> Rejection {
    Rejection::broker_fault(&printable(reason))
}

impl Accepting {
    /// Handles the client's first token, and returns the challenge.
    pub(in crate::security::sasl) fn new(
        acceptor: &Acceptor,
        token: &[u8],
    ) -> Result<(Accepting, Vec<u8>), Rejection> {
        let service = &acceptor.principal;
        let Some(authenticator) = replays::authenticator_of(token) else {
            return Err(reject("the client sent no Kerberos ticket"));
        };
        let read = acceptor.read_files();
        let (keys, skew_seconds) =
            read.map_err(|it| fail(&format!("cannot read its keytab or krb5.conf: {it}")))?;
        let mut context = Context::new(acceptor.library);
        let (principal, proof) = context.accept(&keys, token).map_err(|error| {
            let rejection = if error.is_exhaustion() { fail } else { reject };
            rejection(&format!("{service} cannot accept the ticket: {error}"))
        })?;
        let user = acceptor.rules.apply(&principal);
        let user = user.map_err(|it| reject(&format!("{RULES_KEY}: {it}")).of(&principal))?;
        let stored = replays::store(Verified {
            client: &principal,
            authenticator,
            now_seconds: files::now_seconds(),
            skew_seconds,
        });
        stored.map_err(|error| match error {
            NotStored::Replay => reject(&error.to_string()).of(&principal),
            NotStored::Full => fail(&error.to_string()).of(&principal),
        })?;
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
        offer.map_err(|error| fail(&error.to_string()).of(&self.principal))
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
