//! Messages for TLS failures, each with its cause and its remedy.

use rustls::{AlertDescription, CertificateError, Error};

/// The own role in a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Client,
    Server,
}

impl Role {
    fn peer(self) -> &'static str {
        match self {
            Role::Client => "server",
            Role::Server => "client",
        }
    }
}

pub const TOO_LARGE: &str = "the peer's TLS handshake is too large; shorten its certificate chain";

const COMPARE_SETTINGS: &str = "compare `ssl.enabled.protocols` and `ssl.cipher.suites` on both \
                                sides";

const MALFORMED: &str = "or one of its CAs is malformed; reissue it with OpenSSL or keytool";

/// The maximum number of characters of a library message, which may quote the peer's certificate.
const DETAIL_SIZE_MAX: usize = 400;

pub fn not_tls(role: Role) -> &'static str {
    match role {
        Role::Server => {
            "the client sent plaintext to a TLS listener; set its `security.protocol` to SSL or \
             SASL_SSL"
        }
        Role::Client => {
            "the server did not respond with TLS; check the port, and that `security.protocol` \
             matches its listener"
        }
    }
}

/// Returns the cause of a failed handshake or session, and its remedy.
pub fn explain(error: &Error, role: Role) -> String {
    let peer = role.peer();
    match error {
        Error::InvalidCertificate(error) => {
            format!("the {peer}'s certificate {}", certificate(error, role))
        }
        Error::NoCertificatesPresented if role == Role::Server => {
            "the client presented no certificate, but `ssl.client.auth` requires one; give it a \
             key store with a certificate from a trusted CA"
                .to_owned()
        }
        Error::AlertReceived(description) => {
            let (cause, remedy) = alert(*description);
            format!("the {peer} {cause} (TLS alert {description:?}); {remedy}")
        }
        Error::PeerIncompatible(reason) => format!(
            "the {peer} has no TLS version or algorithm in common with this side ({reason:?}); \
             {COMPARE_SETTINGS}"
        ),
        Error::EncryptError => {
            "the TLS session is closed or has reached the usage limit of its keys; reconnect"
                .to_owned()
        }
        other => format!(
            "the {peer} violated the TLS protocol ({}); check for a proxy between the two sides",
            detail(other)
        ),
    }
}

fn detail(error: &dyn std::fmt::Display) -> String {
    let text = error.to_string();
    let printable = text.chars().map(|c| if c.is_control() { '?' } else { c });
    printable.take(DETAIL_SIZE_MAX).collect()
}

fn certificate(error: &CertificateError, role: Role) -> String {
    use CertificateError as E;
    let text = match error {
        E::UnknownIssuer | E::BadSignature => {
            "is not signed by a trusted CA; add its CA to the trust store \
             (`ssl.truststore.location`)"
        }
        E::Expired | E::ExpiredContext { .. } => "has expired; renew it",
        E::NotValidYet | E::NotValidYetContext { .. } => "is not valid yet; check the clocks",
        E::NotValidForNameContext {
            expected,
            presented,
        } => return wrong_host(&expected.to_str(), presented),
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => match role {
            Role::Server => "lacks the extended key usage clientAuth; reissue it with that usage",
            Role::Client => "lacks the extended key usage serverAuth; reissue it with that usage",
        },
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "or one of its CAs uses a weak or unsupported algorithm, such as SHA-1, DSA or RSA \
             below 2048 bits; reissue it with SHA-256 and an RSA, P-256, P-384 or P-521 key"
        }
        E::Other(other) => other.0.downcast_ref().map_or(MALFORMED, chain_problem),
        _ => MALFORMED,
    };
    text.to_owned()
}

/// Explains the causes for which rustls has no error of its own.
fn chain_problem(error: &webpki::Error) -> &'static str {
    use webpki::Error as E;
    match error {
        E::UnsupportedCertVersion => {
            "is not X.509 version 3; reissue it with an extension, such as a subject alternative \
             name"
        }
        E::CaUsedAsEndEntity => {
            "belongs to a CA and is not meant for TLS; use a certificate that the CA has issued"
        }
        E::EndEntityUsedAsCa => {
            "is signed by a certificate that is not a CA; reissue that one with \
             basicConstraints=CA:TRUE"
        }
        E::UnsupportedCriticalExtension => {
            "or one of its CAs has an unsupported critical extension; reissue it without marking \
             that extension critical"
        }
        E::NameConstraintViolation | E::UnsupportedNameType => {
            "does not satisfy the name constraints of its CA; reissue it with permitted subject \
             alternative names"
        }
        E::PathLenConstraintViolated => {
            "has more intermediate CAs than one of them allows; have a higher CA issue it"
        }
        E::MaximumPathDepthExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumSignatureChecksExceeded
        | E::MaximumNameConstraintComparisonsExceeded => {
            "has a chain that is too long to verify; send at most six intermediate CAs"
        }
        E::CertDistrusted => "is issued by a publicly distrusted CA; have another CA issue it",
        _ => MALFORMED,
    }
}

/// `presented` has entries such as `DnsName("a")` and `IpAddress(10.0.0.1)`.
fn wrong_host(host: &str, presented: &[String]) -> String {
    let names = presented.iter().filter_map(|entry| {
        let name = entry.split_once('(')?.1.strip_suffix(')')?;
        Some(name.trim_matches('"'))
    });
    let names = match names.collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "it has no subject alternative name".to_owned(),
        names => format!("it is valid for {}", detail(&names)),
    };
    format!(
        "does not match the host name {host} ({names}); connect by a name in the certificate, or \
         reissue it with this subject alternative name"
    )
}

/// Returns the cause and the remedy of an alert from the peer.
fn alert(description: AlertDescription) -> (&'static str, &'static str) {
    use AlertDescription as A;
    match description {
        A::CertificateRequired => (
            "requires a client certificate",
            "set `ssl.keystore.location`",
        ),
        A::CertificateExpired => ("rejected this side's certificate as expired", "renew it"),
        A::UnknownCA => (
            "does not trust this side's certificate",
            "add the CA to its trust store",
        ),
        A::BadCertificate | A::CertificateUnknown | A::UnsupportedCertificate | A::DecryptError => {
            (
                "rejected this side's certificate",
                "check that it trusts the CA, and check the certificate's host names and validity",
            )
        }
        A::HandshakeFailure | A::ProtocolVersion | A::InsufficientSecurity => {
            ("rejected the TLS handshake", COMPARE_SETTINGS)
        }
        _ => ("ended the TLS session", "see its log for the cause"),
    }
}
