//! The four SCRAM messages (RFC 5802, section 7). A parser returns `None` for invalid syntax.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The GS2 header of a client without channel binding or an authorization ID.
pub(super) const GS2_HEADER: &str = "n,,";

pub(super) struct ClientFirst<'a> {
    pub(super) gs2_header: &'a str,
    /// The message without the GS2 header.
    pub(super) bare: &'a str,
    pub(super) authorization_id: Option<String>,
    pub(super) user: String,
    pub(super) nonce: &'a str,
    /// Whether `user` is the ID of a delegation token (KIP-48).
    pub(super) is_delegation_token: bool,
}

impl<'a> ClientFirst<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Option<ClientFirst<'a>> {
        let text = str::from_utf8(message).ok()?;
        let (authorization_id, bare) = split_gs2_header(text)?;
        let mut attributes = bare.split(',');
        let user = unescape_name(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = nonce(attributes.next()?)?;
        let is_token = |attribute: &str| attribute.eq_ignore_ascii_case("tokenauth=true");
        let is_delegation_token = attributes.clone().any(is_token);
        attributes.all(is_extension).then_some(ClientFirst {
            gs2_header: &text[..text.len() - bare.len()],
            bare,
            authorization_id,
            user,
            nonce,
            is_delegation_token,
        })
    }
}

pub(super) struct ServerFirst<'a> {
    pub(super) text: &'a str,
    pub(super) nonce: &'a str,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: i32,
}

impl<'a> ServerFirst<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Option<ServerFirst<'a>> {
        let text = str::from_utf8(message).ok()?;
        let mut attributes = text.split(',');
        let parsed = ServerFirst {
            text,
            nonce: nonce(attributes.next()?)?,
            salt: binary(attributes.next()?, "s=")?,
            iterations: attributes.next()?.strip_prefix("i=")?.parse().ok()?,
        };
        attributes.all(is_extension).then_some(parsed)
    }
}

pub(super) struct ClientFinal<'a> {
    pub(super) without_proof: &'a str,
    pub(super) channel_binding: Vec<u8>,
    pub(super) nonce: &'a str,
    pub(super) proof: Vec<u8>,
}

impl<'a> ClientFinal<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Option<ClientFinal<'a>> {
        let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(',')?;
        let mut attributes = without_proof.split(',');
        let parsed = ClientFinal {
            without_proof,
            channel_binding: binary(attributes.next()?, "c=")?,
            nonce: nonce(attributes.next()?)?,
            proof: binary(proof, "p=")?,
        };
        attributes.all(is_extension).then_some(parsed)
    }
}

pub(super) enum ServerFinal<'a> {
    Signature(Vec<u8>),
    Error(&'a str),
}

impl<'a> ServerFinal<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Option<ServerFinal<'a>> {
        let first = str::from_utf8(message).ok()?.split(',').next()?;
        match first.strip_prefix("e=") {
            Some(error) => Some(ServerFinal::Error(error)),
            None => binary(first, "v=").map(ServerFinal::Signature),
        }
    }
}

/// Returns the authorization ID and the text after the header. As in Kafka, the client must not
/// offer channel binding.
pub(super) fn split_gs2_header(text: &str) -> Option<(Option<String>, &str)> {
    let (authorization_id, rest) = text.strip_prefix("n,")?.split_once(',')?;
    match authorization_id {
        "" => Some((None, rest)),
        other => Some((Some(unescape_name(other.strip_prefix("a=")?)?), rest)),
    }
}

pub(super) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape_name(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        name.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    (!name.is_empty() && !name.contains('\0')).then_some(name)
}

fn nonce(attribute: &str) -> Option<&str> {
    let nonce = attribute.strip_prefix("r=")?;
    (!nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic())).then_some(nonce)
}

fn binary(attribute: &str, prefix: &str) -> Option<Vec<u8>> {
    STANDARD.decode(attribute.strip_prefix(prefix)?).ok()
}

/// Returns whether `attribute` is `letters=value`.
pub(super) fn is_extension(attribute: &str) -> bool {
    attribute.split_once('=').is_some_and(|(name, value)| {
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        is_name && !value.is_empty()
    })
}
