//! Rewrites a valid certificate that Java accepts into a form that webpki accepts.
//!
//! | Certificate | Copy |
//! |---|---|
//! | Version 1, which `openssl x509 -req` writes before OpenSSL 3.2 | Version 3 |
//! | A leaf that is marked as a CA, the default of `openssl req -x509` | No basic constraints |
//! | An extended key usage that lists `anyExtendedKeyUsage` | No extended key usage |
//! | Critical policies without qualifiers; Kafka requires no particular policy | No policies |
//!
//! webpki then applies all of its checks to the copy, and `chain` verifies the issuer's signature
//! over the original.
//!
//! **Invariant:** a copy has the names, key, validity and name constraints of its original, and it
//! can sign other certificates only if the original can.

use rustls::pki_types::CertificateDer;

use super::der::{self, BOOLEAN, EXPLICIT_0, EXPLICIT_3, Element, INTEGER, SEQUENCE};

/// The contents of the object identifiers of extensions.
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const POLICIES: &[u8] = &[0x55, 29, 32];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];

/// The contents of the object identifiers of extended key usages.
pub(super) const ANY_USAGE: &[u8] = &[0x55, 29, 37, 0];
pub(super) const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
pub(super) const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// The key usage `digitalSignature`, in the first byte of the flags.
const DIGITAL_SIGNATURE: u8 = 0x80;

/// Encoded fields. The one of version 1 is normally omitted.
const VERSION_1: &[u8] = &[EXPLICIT_0, 3, INTEGER, 1, 0];
const VERSION_3: &[u8] = &[EXPLICIT_0, 3, INTEGER, 1, 2];
const TRUE: &[u8] = &[BOOLEAN, 1, 0xff];

/// The number of fields in the body of a version 1 certificate, apart from the version.
const VERSION_1_FIELD_COUNT: usize = 6;

/// The position of a certificate in its chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Leaf,
    Issuer,
}

/// A rewritten certificate, with the original's signature.
#[derive(Debug)]
pub(super) struct Normalized<'a> {
    pub(super) certificate: CertificateDer<'static>,
    /// The TBSCertificate of the copy.
    pub(super) body: Vec<u8>,
    /// The TBSCertificate of the original, which the signature covers.
    pub(super) signed_body: &'a [u8],
    pub(super) was_version_1: bool,
}

/// Returns `None` if the certificate needs no change or is malformed.
pub(super) fn copy(certificate: &[u8], position: Position) -> Option<Normalized<'_>> {
    let outer = der::first(certificate).filter(|it| it.encoded.len() == certificate.len())?;
    let [signed, algorithm, signature] = outer.children()?[..] else {
        return None;
    };
    let fields = signed.children()?;
    let upgraded = as_version_3(&fields);
    let was_version_1 = upgraded.is_some();
    let content = upgraded.or_else(|| with_fewer_extensions(&fields, position))?;
    let body = der::encode(signed.tag, &[&content]);
    let parts = [&body[..], algorithm.encoded, signature.encoded];
    Some(Normalized {
        certificate: der::encode(outer.tag, &parts).into(),
        body,
        signed_body: signed.encoded,
        was_version_1,
    })
}

fn as_version_3(fields: &[Element<'_>]) -> Option<Vec<u8>> {
    let fields = match fields {
        [version, rest @ ..] if version.encoded == VERSION_1 => rest,
        _ => fields,
    };
    let is_version_1 = fields.len() == VERSION_1_FIELD_COUNT && fields[0].tag == INTEGER;
    is_version_1.then(|| [VERSION_3, &joined(fields)].concat())
}

fn with_fewer_extensions(fields: &[Element<'_>], position: Position) -> Option<Vec<u8>> {
    let (last, before) = fields.split_last().filter(|it| it.0.tag == EXPLICIT_3)?;
    let [list] = last.children()?[..] else {
        return None;
    };
    let all = list.children()?;
    let parsed: Vec<_> = all.iter().map(Extension::parse).collect::<Option<_>>()?;
    // As in Java, a CA's key must be allowed to sign handshakes.
    let may_be_leaf = position == Position::Leaf
        && (parsed.iter().filter(|it| it.id == KEY_USAGE)).all(|it| {
            it.value
                .content
                .get(1)
                .is_some_and(|flags| flags & DIGITAL_SIGNATURE != 0)
        });
    let kept = all.iter().zip(&parsed);
    let kept = kept.filter(|(_, it)| it.is_dropped(may_be_leaf) != Some(true));
    let kept: Vec<_> = kept.map(|(element, _)| *element).collect();
    (kept.len() < all.len()).then(|| {
        let list = der::encode(list.tag, &[&joined(&kept)]);
        [joined(before), der::encode(EXPLICIT_3, &[&list])].concat()
    })
}

fn joined(elements: &[Element<'_>]) -> Vec<u8> {
    let parts: Vec<_> = elements.iter().map(|it| it.encoded).collect();
    parts.concat()
}

struct Extension<'a> {
    id: &'a [u8],
    is_critical: bool,
    value: Element<'a>,
}

impl<'a> Extension<'a> {
    fn parse(element: &Element<'a>) -> Option<Extension<'a>> {
        let (id, is_critical, octets) = match element.children()?[..] {
            [id, octets] => (id, false, octets),
            [id, critical, octets] => (id, critical.encoded == TRUE, octets),
            _ => return None,
        };
        // The value of a private extension need not be DER.
        let value = der::first(octets.content).unwrap_or(octets);
        Some(Extension {
            id: id.content,
            is_critical,
            value,
        })
    }

    /// Returns `Some(true)` if the copy omits this extension.
    fn is_dropped(&self, may_be_leaf: bool) -> Option<bool> {
        let items = self
            .value
            .children()
            .filter(|_| self.value.tag == SEQUENCE)?;
        Some(match self.id {
            BASIC_CONSTRAINTS => may_be_leaf && items.first()?.encoded == TRUE,
            EXTENDED_KEY_USAGE => items.iter().any(|it| it.content == ANY_USAGE),
            POLICIES => {
                let is_bare =
                    |policy: &Element<'_>| policy.children().is_some_and(|it| it.len() == 1);
                self.is_critical && !items.is_empty() && items.iter().all(is_bare)
            }
            _ => false,
        })
    }
}
