//! The TLS mode that a URL's parameters select, and the remedies for a failed handshake.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use anyhow::{Result, bail, ensure};
use rustls::CertificateError;

use super::parameters::{TlsSetting, normalized};
use crate::store::connection::Dialect;

/// From the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disabled,
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
}

impl Mode {
    /// Returns the value of `sslmode`.
    pub(super) fn name(self, dialect: Dialect) -> &'static str {
        let (mysql, postgres) = match self {
            Mode::Disabled => ("disabled", "disable"),
            Mode::Preferred => ("preferred", "prefer"),
            Mode::Required => ("required", "require"),
            Mode::VerifyCa => ("verify_ca", "verify-ca"),
            Mode::VerifyIdentity => ("verify_identity", "verify-full"),
        };
        if dialect == Dialect::Postgres {
            postgres
        } else {
            mysql
        }
    }
}

/// The name and the value of each TLS parameter of a URL.
#[derive(Default)]
pub(super) struct TlsParameters(BTreeMap<TlsSetting, (String, String)>);

impl TlsParameters {
    pub(super) fn set(&mut self, setting: TlsSetting, name: &str, value: &str) -> Result<()> {
        let value = normalized(value.trim());
        let earlier = self.0.insert(setting, (name.to_owned(), value.clone()));
        ensure!(
            earlier.is_none_or(|it| it.1 == value),
            "parameter `{name}` is given twice with different values"
        );
        Ok(())
    }

    /// Returns `None` if the URL leaves the mode to the driver. With `verifies_by_default`,
    /// `ssl=true` also verifies the server, as the drivers of MariaDB and PostgreSQL do.
    pub(super) fn mode(&self, verifies_by_default: bool) -> Result<Option<Mode>> {
        if let Some((name, protocols)) = self.0.get(&TlsSetting::Protocols) {
            ensure!(
                protocols.contains("tlsv1.2"),
                "parameter `{name}` must include TLSv1.2; the monitor offers TLS 1.2 and 1.3"
            );
        }
        let (explicit, uses_tls) = (self.explicit_mode()?, self.flag(TlsSetting::Use)?);
        let trusts_any = self.flag(TlsSetting::TrustAnyCertificate)?;
        let trusts_any_host = self.flag(TlsSetting::TrustAnyHost)? == Some(true);
        let verifies = self.flag(TlsSetting::Verify)?;
        let skips_checks = self.has_non_validating_factory()?
            || trusts_any == Some(true)
            || verifies == Some(false);
        let demands = [
            (TlsSetting::Verify, verifies, Mode::VerifyCa),
            (
                TlsSetting::Require,
                self.flag(TlsSetting::Require)?,
                Mode::Required,
            ),
            (TlsSetting::Use, uses_tls, Mode::Required),
        ];
        let demand = demands.into_iter().find(|it| it.1 == Some(true));
        let verifies_by_default = verifies_by_default || trusts_any == Some(false);
        let implied = uses_tls.map(|uses_tls| match () {
            () if !uses_tls => Mode::Disabled,
            () if skips_checks || !verifies_by_default => Mode::Required,
            () if trusts_any_host => Mode::VerifyCa,
            () => Mode::VerifyIdentity,
        });
        let Some((setting, _, least)) = demand else {
            return Ok(explicit.or(implied));
        };
        let mode = explicit.or(implied.filter(|it| *it == Mode::Disabled));
        ensure!(
            mode.is_none_or(|mode| mode >= least),
            "parameter `{}` asks for more protection than another one allows; keep only sslmode",
            self.0[&setting].0
        );
        Ok(mode.or(implied.max(Some(least))))
    }

    fn explicit_mode(&self) -> Result<Option<Mode>> {
        let Some((name, value)) = self.0.get(&TlsSetting::Mode) else {
            return Ok(None);
        };
        Ok(Some(match value.as_str() {
            // sqlx does not try TLS with libpq's `allow` either.
            "disabled" | "disable" | "allow" | "false" => Mode::Disabled,
            "preferred" | "prefer" => Mode::Preferred,
            "required" | "require" | "trust" => Mode::Required,
            "verifyca" => Mode::VerifyCa,
            "verifyidentity" | "verifyfull" | "true" => Mode::VerifyIdentity,
            _ => bail!(
                "parameter `{name}` must be disable, prefer, require, verify-ca, verify-full or \
                 verify_identity"
            ),
        }))
    }

    fn flag(&self, setting: TlsSetting) -> Result<Option<bool>> {
        let Some((name, value)) = self.0.get(&setting) else {
            return Ok(None);
        };
        match value.as_str() {
            "" | "true" | "yes" | "1" => Ok(Some(true)),
            "false" | "no" | "0" => Ok(Some(false)),
            _ => bail!("parameter `{name}` must be true or false"),
        }
    }

    fn has_non_validating_factory(&self) -> Result<bool> {
        let Some((name, class)) = self.0.get(&TlsSetting::Factory) else {
            return Ok(false);
        };
        match class.strip_prefix("org.postgresql.ssl.") {
            Some("nonvalidatingfactory") => Ok(true),
            Some("libpqfactory" | "defaultjavasslfactory") => Ok(false),
            _ => bail!("parameter `{name}` names a Java class; use sslmode and sslrootcert"),
        }
    }
}

/// Returns the cause and the remedy, if `error` is a failed TLS handshake.
pub(in crate::store) fn explain_tls_failure(
    error: &sqlx::Error,
    dialect: Dialect,
) -> Option<String> {
    let plaintext = format!(
        "or, on a trusted network, turn encryption off with sslmode={} in the database URL",
        Mode::Disabled.name(dialect)
    );
    let server = match dialect {
        Dialect::Postgres => "an old server",
        _ => "MySQL 5.7 and older",
    };
    let outdated = |cause: &dyn std::fmt::Display| {
        format!(
            "the TLS handshake failed ({cause}). The monitor needs TLS 1.2 or 1.3 with ECDHE, \
             which {server} can lack. Upgrade the server {plaintext}"
        )
    };
    let error = match error {
        sqlx::Error::Io(error) => error,
        sqlx::Error::Tls(cause) => {
            return Some(format!(
                "cannot start TLS ({cause}). Check the server's TLS settings and the URL's \
                 certificate files {plaintext}"
            ));
        }
        _ => return None,
    };
    let Some(inner) = error.get_ref() else {
        // sqlx adds a message to the end of a stream, except during the handshake.
        let is_closed = error.kind() == ErrorKind::UnexpectedEof;
        return is_closed.then(|| outdated(&"the server closed the connection"));
    };
    Some(match inner.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(cause) => explain_certificate(cause, dialect, &plaintext),
        cause @ (rustls::Error::PeerIncompatible(_)
        | rustls::Error::InvalidMessage(_)
        | rustls::Error::AlertReceived(
            rustls::AlertDescription::HandshakeFailure
            | rustls::AlertDescription::ProtocolVersion
            | rustls::AlertDescription::InsufficientSecurity,
        )) => outdated(cause),
        cause => format!("TLS failed ({cause}); check the URL's ssl-cert and ssl-key"),
    })
}

fn explain_certificate(cause: &CertificateError, dialect: Dialect, plaintext: &str) -> String {
    use CertificateError as Cause;
    match cause {
        Cause::UnknownIssuer => "the server's certificate is not signed by a trusted CA; add \
                                 ssl-ca=FILE, with the CA's PEM certificate, to the database URL"
            .to_owned(),
        Cause::NotValidForName | Cause::NotValidForNameContext { .. } => format!(
            "the server's certificate does not list the URL's host as a subject alternative name; \
             use a name that it lists, reissue it, or check only its CA with sslmode={}",
            Mode::VerifyCa.name(dialect)
        ),
        Cause::Expired
        | Cause::ExpiredContext { .. }
        | Cause::NotValidYet
        | Cause::NotValidYetContext { .. } => {
            "the server's certificate has expired or is not valid yet; renew it".to_owned()
        }
        _ => format!(
            "the server's certificate is not supported. Give the server an X.509 version 3 \
             certificate that is not a CA's, signed with SHA-256, with a key of at least 2,048 \
             bits (RSA) or P-256, {plaintext}"
        ),
    }
}
