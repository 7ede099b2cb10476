//! Decodes the bytes of a properties file, in any encoding that editors commonly save.
//!
//! Kafka reads these files as ISO 8859-1, so no byte sequence is an error there. Ringlog also
//! recognizes UTF-8, UTF-16 and UTF-32, so that a non-ASCII path means what the editor displayed.

/// Decodes a properties file.
///
/// - UTF-16 and UTF-32 are recognized by their byte order mark or, without one, by the zero bytes
///   of the first character.
/// - Otherwise each line is read as UTF-8 if it is valid UTF-8, and as ISO 8859-1 if it is not, so
///   a file that was edited under both encodings is read correctly.
/// - Byte order marks are removed from the start of every line, because concatenated files have
///   several. A final DOS end-of-file character is removed too.
///
/// # Errors
/// The file is corrupt UTF-16 or UTF-32, or contains NUL characters and so is not text. The message
/// gives the cause and the remedy; the caller adds the file name.
pub fn decode_properties(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=0xff, 0, 0, 0, ..] => utf32(bytes, u32::from_le_bytes)?,
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0xff, ..] => utf32(bytes, u32::from_be_bytes)?,
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8_or_latin1(bytes),
    };
    if text.contains('\0') {
        return Err(format!(
            "the file contains NUL characters, so it is not text or it mixes encodings; {REMEDY}"
        ));
    }
    let text = text.strip_suffix(DOS_END_OF_FILE).unwrap_or(&text);
    let lines = text.split_inclusive(['\n', '\r']);
    Ok(lines
        .map(|line| line.trim_start_matches(BYTE_ORDER_MARK))
        .collect())
}

/// Returns what Java reads in a UTF-8 properties file that holds `text`, if that differs. Java
/// takes each byte for one character.
pub(crate) fn as_java_reads(text: &str) -> Option<String> {
    (!text.is_ascii()).then(|| text.bytes().map(char::from).collect())
}

const REMEDY: &str = "save it as UTF-8 text";
const BYTE_ORDER_MARK: char = '\u{feff}';
const DOS_END_OF_FILE: char = '\u{1a}';

fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
        match std::str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) => text.extend(line.iter().copied().map(char::from)),
        }
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks();
    let text = char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>();
    let text = text.ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| corrupt("UTF-16"))
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks();
    let characters = units.iter().copied().map(unit).map(char::from_u32);
    let text = characters.collect::<Option<String>>();
    let text = text.filter(|_| rest.is_empty());
    text.ok_or_else(|| corrupt("UTF-32"))
}

fn corrupt(encoding: &str) -> String {
    format!("the file starts as {encoding} but is not valid {encoding} throughout; {REMEDY}")
}

#[cfg(test)]
mod tests {
    use super::decode_properties;

    const TEXT: &str = "# größe\nlog.dirs=/daten/größe\r\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn utf32(text: &str, bytes: fn(u32) -> [u8; 4]) -> Vec<u8> {
        text.chars().map(u32::from).flat_map(bytes).collect()
    }

    #[test]
    fn unicode_encodings_decode_with_and_without_a_byte_order_mark() {
        for saved in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            for bytes in [
                saved.clone().into_bytes(),
                utf16(&saved, u16::to_le_bytes),
                utf16(&saved, u16::to_be_bytes),
                utf32(&saved, u32::to_le_bytes),
                utf32(&saved, u32::to_be_bytes),
            ] {
                assert_eq!(decode_properties(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
            }
        }
    }

    #[test]
    fn a_latin1_line_does_not_affect_utf8_lines() {
        let mixed = b"\xef\xbb\xbf# gr\xf6\xdfe\nlog.dirs=/daten/gr\xc3\xb6\xc3\x9fe\r\n";
        assert_eq!(decode_properties(mixed).as_deref(), Ok(TEXT));
    }

    #[test]
    fn marks_of_concatenated_files_are_removed() {
        let joined = "\u{feff}a=1\n\u{feff}b=2\u{1a}";
        assert_eq!(decode_properties(joined.as_bytes()).unwrap(), "a=1\nb=2");
        assert_eq!(decode_properties(b"").unwrap(), "");
    }

    #[test]
    fn corrupt_and_binary_files_are_errors() {
        let truncated = decode_properties(b"\xff\xfea\0=").unwrap_err();
        assert!(truncated.contains("not valid UTF-16"), "{truncated}");
        let appended = [b"a=1\n".to_vec(), utf16("b=2\n", u16::to_le_bytes)].concat();
        let appended = decode_properties(&appended).unwrap_err();
        assert!(appended.contains("NUL characters"), "{appended}");
    }
}
