//! Ringlog's tagged fields whose values are JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The tag of such a field.
#[derive(Clone, Copy)]
pub struct JsonTag(pub(super) i32);

impl JsonTag {
    pub fn write(self, value: &impl Serialize) -> BTreeMap<i32, Bytes> {
        let json = serde_json::to_vec(value).expect("all map keys are strings");
        BTreeMap::from([(self.0, json.into())])
    }

    /// Returns `None` if the field is absent.
    pub fn read<T: DeserializeOwned>(
        self,
        tags: &BTreeMap<i32, Bytes>,
    ) -> Option<serde_json::Result<T>> {
        Some(serde_json::from_slice(tags.get(&self.0)?))
    }
}
