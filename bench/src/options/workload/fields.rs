//! A YAML document that maps names to single values. Nothing is nested and no alias is expanded.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use saphyr_parser::{Event, Parser, ScalarStyle};

use crate::base::input_file::without_bom;

const NOT_A_MAPPING: &str =
    "expected one YAML document with lines such as `name: test`, with a plain space after `:`";

struct Field {
    line: usize,
    /// `None` for YAML's null.
    text: Option<String>,
}

pub(super) struct Fields(BTreeMap<String, Field>);

impl Fields {
    /// Rejects the first field whose name is not in `known`.
    pub(super) fn parse(yaml: &str, known: &[&str]) -> Result<Fields> {
        let mut parser = Parser::new_from_str(without_bom(yaml));
        let mut next = || -> Result<(Event<'_>, usize)> {
            let event = parser.next_event().context(NOT_A_MAPPING)?;
            let (event, span) = event.map_err(|error| anyhow!("invalid YAML: {error}"))?;
            Ok((event, span.start.line()))
        };
        // The stream and the document start before the mapping, and end after it.
        let (_, _, (first, _)) = (next()?, next()?, next()?);
        ensure!(matches!(first, Event::MappingStart(..)), NOT_A_MAPPING);
        let mut fields = BTreeMap::new();
        loop {
            let (name, line) = match next()? {
                (Event::Scalar(name, ..), line) => (name.into_owned(), line),
                (Event::MappingEnd, _) => break,
                (_, line) => bail!("line {line}: {NOT_A_MAPPING}"),
            };
            ensure!(
                known.contains(&&*name),
                "line {line}: the field `{name}` is not supported; the fields are {}",
                known.join(", ")
            );
            let Event::Scalar(text, style, ..) = next()?.0 else {
                bail!("line {line}: `{name}` must be a single value");
            };
            let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
            let text = (!is_null || style != ScalarStyle::Plain).then(|| text.into_owned());
            let earlier = fields.insert(name.clone(), Field { line, text });
            ensure!(earlier.is_none(), "line {line}: `{name}` appears twice");
        }
        let (_, (last, line)) = (next()?, next()?);
        ensure!(last == Event::StreamEnd, "line {line}: {NOT_A_MAPPING}");
        Ok(Fields(fields))
    }

    /// Returns a field unchanged. Unlike [`Fields::get`], it puts no value into an error.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.text.as_deref()
    }

    /// Warns about a field that does not change the load.
    pub(super) fn warn_if_set(&self, name: &str, path: &Path) {
        if self.text(name).is_some() {
            tracing::warn!("{}: `{name}` has no effect", path.display());
        }
    }

    /// Converts a field, if it has a value. An error names the field and its line.
    pub(super) fn get<T>(
        &self,
        name: &str,
        convert: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>> {
        let field = self.0.get(name);
        let Some((line, text)) = field.and_then(|it| Some((it.line, it.text.as_ref()?))) else {
            return Ok(None);
        };
        let failed = |reason| anyhow!("line {line}: `{name}: {text}`: {reason}");
        convert(text.trim()).map(Some).map_err(failed)
    }

    pub(super) fn require<T>(
        &self,
        name: &str,
        convert: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T> {
        let value = self.get(name, convert)?;
        value.with_context(|| format!("the field `{name}` is missing"))
    }
}

/// Returns a conversion for an integer in `range`.
pub(super) fn integer(range: RangeInclusive<usize>) -> impl Fn(&str) -> Result<usize, String> {
    move |text| {
        // YAML 1.1 reads a leading zero as octal, and YAML 1.2 does not.
        let is_decimal = text == "0" || !text.starts_with('0');
        let number = text.replace('_', "").parse().ok();
        let number = number.filter(|it| is_decimal && range.contains(it));
        let (min, max) = (range.start(), range.end());
        number.ok_or_else(|| format!("expected a decimal integer from {min} to {max}"))
    }
}

pub(super) fn boolean(text: &str) -> Result<bool, String> {
    match &*text.to_ascii_lowercase() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}
