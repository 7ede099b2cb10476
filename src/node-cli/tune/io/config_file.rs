//! Replaces the block of I/O budgets in a properties file, and keeps everything else.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use ringlog_config::{decode_properties, properties};

use super::budgets::KEYS;
use crate::start::read_file;
use crate::tune::replace::replace_file;

pub(super) const BEGIN: &str = "# BEGIN I/O budgets, replaced by `ringlog tune io --write`";
pub(super) const END: &str = "# END I/O budgets";

/// The start of the comments that describe the measurement.
pub(super) const MEASURED: &str = "# Measured ";

/// A properties file, as it was before the measurement.
pub(super) struct ConfigFile {
    /// With links resolved.
    path: PathBuf,
    original: Vec<u8>,
    /// The contents without the block.
    rest: Vec<u8>,
}

impl ConfigFile {
    pub(super) fn read(path: &Path) -> Result<ConfigFile> {
        let read = || {
            let original = read_file(path).map_err(|cause| anyhow!(cause))?;
            ensure!(path.is_file(), "it is not a regular file");
            anyhow::Ok(ConfigFile {
                path: std::fs::canonicalize(path)?,
                rest: without_block(&original)?,
                original,
            })
        };
        read().with_context(|| format!("cannot update {}", path.display()))
    }

    /// Returns the name and the text of the file without its block.
    pub(super) fn rest(&self) -> Result<(String, String)> {
        let text = decode_properties(&self.rest).map_err(|cause| anyhow!(cause))?;
        Ok((self.path.display().to_string(), text))
    }

    /// Replaces the block with `lines`, which include its first and last line.
    pub(super) fn write(&self, lines: &[String]) -> Result<()> {
        let write = || {
            let now = read_file(&self.path).map_err(|cause| anyhow!(cause))?;
            ensure!(now == self.original, "it changed during the measurement");
            let contents = with_block(&self.rest, lines);
            ensure!(
                other_settings(&contents)? == other_settings(&self.original)?,
                "the update would change other settings; remove the block of I/O budgets"
            );
            Ok(replace_file(&self.path, &contents)?)
        };
        write().with_context(|| format!("cannot update {}", self.path.display()))
    }
}

/// Returns the keys and values in a file, except for the budgets.
fn other_settings(bytes: &[u8]) -> Result<Vec<(String, String)>> {
    let text = decode_properties(bytes).map_err(|cause| anyhow!(cause))?;
    let all = properties::parse(&text).map_err(|it| anyhow!("line {}: {}", it.line, it.reason))?;
    let others = all.into_iter().filter(|it| !KEYS.contains(&&*it.key));
    Ok(others.map(|it| (it.key, it.value)).collect())
}

/// Removes only the lines that this command writes, so a line added inside the block survives.
fn without_block(bytes: &[u8]) -> Result<Vec<u8>> {
    ensure!(
        !bytes.contains(&0),
        "it is not UTF-8 or ISO 8859-1 text; save it as UTF-8"
    );
    // A DOS end-of-file character is ignored only at the very end.
    let bytes = bytes.strip_suffix(b"\x1a").unwrap_or(bytes);
    let end_of_line = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let (mut rest, mut is_inside) = (Vec::new(), false);
    for line in bytes.split_inclusive(|byte| *byte == end_of_line) {
        let text = String::from_utf8_lossy(line);
        let text = text.trim_start_matches('\u{feff}').trim();
        let key = text.split(['=', ':', ' ', '\t']).next().unwrap_or_default();
        if text == BEGIN || text == END {
            is_inside = text == BEGIN;
        } else if !is_inside || !(text.starts_with(MEASURED) || KEYS.contains(&key)) {
            rest.extend_from_slice(line);
        }
    }
    ensure!(
        !is_inside,
        "its block of I/O budgets lacks the line `{END}`"
    );
    Ok(rest)
}

fn with_block(rest: &[u8], lines: &[String]) -> Vec<u8> {
    let newline = match (rest.contains(&b'\r'), rest.contains(&b'\n')) {
        (true, true) => "\r\n",
        (true, false) => "\r",
        (false, _) => "\n",
    };
    let last = rest.iter().rposition(|byte| !b"\r\n".contains(byte));
    // The blank line also ends a last line that a backslash continues.
    let gap = last.map_or(String::new(), |_| newline.repeat(2));
    let block = gap + &lines.join(newline) + newline;
    [&rest[..last.map_or(0, |at| at + 1)], block.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(bytes: &[u8], value: u32) -> Vec<u8> {
        let lines = [
            BEGIN.to_owned(),
            format!("{}={value}", KEYS[0]),
            END.to_owned(),
        ];
        with_block(&without_block(bytes).unwrap(), &lines)
    }

    #[test]
    fn an_update_keeps_other_settings_and_replaces_its_own_block() {
        let inside = format!("a=1\n{BEGIN}\n# mine\nb=2\n{} = 5\n{END}\nc=3\n", KEYS[1]);
        for file in [
            &b""[..],
            b"a=1",
            b"a=1\r\nb=2\r\n",
            b"a=1\rb=2\r",
            b"\xef\xbb\xbfa=caf\xe9\n\x1a",
            b"a=1,\\\n",
            inside.as_bytes(),
        ] {
            let once = update(file, 1);
            let text = decode_properties(&once).unwrap();
            assert_eq!(
                other_settings(&once).unwrap(),
                other_settings(file).unwrap()
            );
            let all = properties::parse(&text).unwrap().into_iter();
            let budgets: Vec<_> = all.filter(|it| KEYS.contains(&&*it.key)).collect();
            assert!(matches!(&budgets[..], [it] if it.key == KEYS[0]), "{text}");
            assert_eq!(update(&update(&once, 2), 1), once, "{text}");
        }
    }

    #[test]
    fn utf16_and_an_unterminated_block_are_rejected() {
        assert!(without_block(b"\xff\xfea\0=\x001\0").is_err());
        assert!(without_block(format!("{BEGIN}\na=1\n").as_bytes()).is_err());
    }
}
