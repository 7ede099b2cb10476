//! Parameters and result rows, reduced to the types that all three databases share.

use sqlx::Row as _;
use sqlx::any::AnyRow;

use super::StoreError;

#[derive(Clone, Debug)]
pub(super) enum Value {
    Integer(i64),
    Real(f64),
    Text(String),
}

impl From<i64> for Value {
    fn from(value: i64) -> Value {
        Value::Integer(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Value {
        Value::Real(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Value {
        // PostgreSQL cannot store NUL.
        Value::Text(value.replace('\0', "\u{fffd}"))
    }
}

impl From<&String> for Value {
    fn from(value: &String) -> Value {
        value.as_str().into()
    }
}

/// SQL with a `?` for each value.
pub(super) struct Statement {
    pub(super) text: String,
    pub(super) values: Vec<Value>,
}

/// Builds a [`Statement`] from its text and its parameters.
macro_rules! sql {
    ($text:expr $(, $value:expr)* $(,)?) => {
        $crate::store::row::Statement {
            text: $text.into(),
            values: vec![$($value.into()),*],
        }
    };
}
pub(super) use sql;

pub(super) struct Row(pub(super) AnyRow);

impl Row {
    pub(super) fn integer(&self, index: usize) -> Result<i64, StoreError> {
        Ok(self.0.try_get(index)?)
    }

    pub(super) fn real(&self, index: usize) -> Result<f64, StoreError> {
        Ok(self.0.try_get(index)?)
    }

    pub(super) fn text(&self, index: usize) -> Result<String, StoreError> {
        // MySQL reports text with a binary collation as bytes.
        self.0.try_get(index).or_else(|_| {
            let bytes: Vec<u8> = self.0.try_get(index)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        })
    }
}

/// Returns a pattern for `LIKE ? ESCAPE '!'` that finds `needle` in lower-case text.
pub(super) fn contains_pattern(needle: &str) -> String {
    let escaped = needle.to_lowercase().replace('!', "!!");
    format!("%{}%", escaped.replace('%', "!%").replace('_', "!_"))
}
