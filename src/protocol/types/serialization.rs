//! The basic types in messages between nodes: IDs as base64 text, error codes as numbers.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{DirectoryId, KafkaErrorCode, TopicId};

impl Serialize for TopicId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TopicId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TopicId, D::Error> {
        TopicId::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("an ID must be 22 characters of URL-safe base64"))
    }
}

impl Serialize for DirectoryId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DirectoryId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DirectoryId, D::Error> {
        TopicId::deserialize(deserializer).map(|id| DirectoryId(id.0))
    }
}

impl Serialize for KafkaErrorCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i16(self.code())
    }
}

impl<'de> Deserialize<'de> for KafkaErrorCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KafkaErrorCode, D::Error> {
        i16::deserialize(deserializer).map(KafkaErrorCode::from_code)
    }
}
