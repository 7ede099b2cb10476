//! The little DER that the libraries leave to the caller: splitting and joining elements.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const EXPLICIT_0: u8 = 0xa0;
pub(super) const EXPLICIT_3: u8 = 0xa3;

/// One element with a single-byte tag.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// The tag, the length and the content.
    pub(super) encoded: &'a [u8],
}

/// Returns the element at the start of `bytes`.
pub(super) fn first(bytes: &[u8]) -> Option<Element<'_>> {
    let (&[tag, length], rest) = bytes.split_first_chunk()?;
    let (size, rest) = match length {
        0..=0x7f => (usize::from(length), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
            let size = digits
                .iter()
                .fold(0, |sum, &it| sum * 256 + usize::from(it));
            (size, rest)
        }
        _ => return None,
    };
    let (content, after) = rest.split_at_checked(size)?;
    Some(Element {
        tag,
        content,
        encoded: &bytes[..bytes.len() - after.len()],
    })
}

impl<'a> Element<'a> {
    /// Splits the content into elements; `None` if it is malformed.
    pub(super) fn children(self) -> Option<Vec<Element<'a>>> {
        let (mut rest, mut children) = (self.content, Vec::new());
        while !rest.is_empty() {
            let child = first(rest)?;
            rest = &rest[child.encoded.len()..];
            children.push(child);
        }
        Some(children)
    }
}

/// Encodes an element whose content is the concatenation of `parts`.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        let digits = content.len().to_be_bytes();
        let digits = &digits[content.len().leading_zeros() as usize / 8..];
        encoded.push(0x80 | digits.len() as u8);
        encoded.extend(digits);
    }
    encoded.extend(content);
    encoded
}
