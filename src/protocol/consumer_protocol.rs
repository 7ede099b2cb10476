//! The "consumer" protocol, versions 0-3, which classic groups embed in JoinGroup and SyncGroup.
//!
//! These bytes are opaque to the length check, so the decoder here checks every length itself. A
//! decoded message takes at most about 30 times its encoded size.
//!
//! # Non-obvious
//! - Versions only append fields. As in Kafka, a newer version is read as version 3, and trailing
//!   bytes are ignored.
//! - A member without an assignment receives zero bytes, which are not a valid [`Assignment`].

use bytes::{BufMut, Bytes};

use crate::types::{ByteReader, ReadFault};

#[cfg(test)]
mod tests;

/// The protocol type of consumers in JoinGroup.
pub const PROTOCOL_TYPE: &str = "consumer";

const VERSION_MAX: i16 = 3;

/// Partition numbers by topic name.
pub type TopicPartitions = Vec<(String, Vec<i32>)>;

/// The bytes are not a message of the consumer protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed consumer protocol message: `{field}` is truncated or invalid")]
pub struct Malformed {
    field: &'static str,
}

/// A member's metadata in JoinGroup.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Subscription {
    pub version: i16,
    pub topics: Vec<String>,
    pub user_data: Option<Bytes>,
    /// The partitions that the member still owns. Since version 1.
    pub owned: TopicPartitions,
    /// The generation in which `owned` was assigned. Since version 2; decoded as -1 before.
    pub generation: i32,
    /// Since version 3.
    pub rack: Option<String>,
}

impl Subscription {
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes, "");
        let mut subscription = Subscription {
            version: reader.version()?,
            topics: reader.array("topics", |reader| reader.string("topics"))?,
            user_data: reader.user_data()?,
            generation: -1,
            ..Subscription::default()
        };
        if subscription.version >= 1 {
            subscription.owned = reader.topic_partitions("owned_partitions")?;
        }
        if subscription.version >= 2 {
            subscription.generation = reader.at("generation_id").i32()?;
        }
        if subscription.version >= 3 {
            subscription.rack = reader.nullable_string("rack_id")?;
        }
        Ok(subscription)
    }

    /// Encodes the fields that `version` has. The version is clamped to 0-3.
    pub fn encode(&self) -> Bytes {
        let version = self.version.clamp(0, VERSION_MAX);
        let mut out = Vec::new();
        out.put_i16(version);
        out.put_i32(self.topics.len() as i32);
        for topic in &self.topics {
            put_string(&mut out, topic);
        }
        put_user_data(&mut out, self.user_data.as_deref());
        if version >= 1 {
            put_topic_partitions(&mut out, &self.owned);
        }
        if version >= 2 {
            out.put_i32(self.generation);
        }
        if version >= 3 {
            match &self.rack {
                Some(rack) => put_string(&mut out, rack),
                None => out.put_i16(-1),
            }
        }
        out.into()
    }
}

/// A member's assignment in SyncGroup. All versions have the same fields.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Assignment {
    pub version: i16,
    pub partitions: TopicPartitions,
    pub user_data: Option<Bytes>,
}

impl Assignment {
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes, "");
        Ok(Assignment {
            version: reader.version()?,
            partitions: reader.topic_partitions("assigned_partitions")?,
            user_data: reader.user_data()?,
        })
    }

    /// Encodes the assignment. The version is clamped to 0-3.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(self.version.clamp(0, VERSION_MAX));
        put_topic_partitions(&mut out, &self.partitions);
        put_user_data(&mut out, self.user_data.as_deref());
        out.into()
    }
}

/// The user data of the `sticky` assignor's subscription: the member's previous assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StickyUserData {
    pub partitions: TopicPartitions,
    /// -1 in the original format, which ends after the partitions.
    pub generation: i32,
}

impl StickyUserData {
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes, "");
        Ok(StickyUserData {
            partitions: reader.topic_partitions("previous_assignment")?,
            generation: reader.at("generation").i32().unwrap_or(-1),
        })
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_topic_partitions(&mut out, &self.partitions);
        out.put_i32(self.generation);
        out.into()
    }
}

/// The bytes that remain to be decoded.
struct Reader<'a>(&'a [u8], &'static str);

impl<'a> ByteReader<'a> for Reader<'a> {
    type Error = Malformed;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.0
    }

    fn error(&self, _fault: ReadFault) -> Malformed {
        Malformed { field: self.1 }
    }
}

impl<'a> Reader<'a> {
    /// Names the field that the next error reports.
    fn at(&mut self, field: &'static str) -> &mut Self {
        self.1 = field;
        self
    }

    fn version(&mut self) -> Result<i16, Malformed> {
        match self.at("version").i16()? {
            ..0 => Err(Malformed { field: "version" }),
            version => Ok(version.min(VERSION_MAX)),
        }
    }

    fn nullable_string(&mut self, field: &'static str) -> Result<Option<String>, Malformed> {
        let Ok(size) = usize::try_from(self.at(field).i16()?) else {
            return Ok(None);
        };
        Ok(Some(
            String::from_utf8_lossy(self.at(field).take(size)?).into(),
        ))
    }

    fn string(&mut self, field: &'static str) -> Result<String, Malformed> {
        self.nullable_string(field)?.ok_or(Malformed { field })
    }

    /// Copies the user data, so that the message does not keep a request's frame in memory.
    fn user_data(&mut self) -> Result<Option<Bytes>, Malformed> {
        let Ok(size) = usize::try_from(self.at("user_data").i32()?) else {
            return Ok(None);
        };
        Ok(Some(Bytes::copy_from_slice(
            self.at("user_data").take(size)?,
        )))
    }

    /// Reads an array without reserving memory for its stated length.
    fn array<T>(
        &mut self,
        field: &'static str,
        element: impl Fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = usize::try_from(self.at(field).i32()?).map_err(|_| Malformed { field })?;
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    fn topic_partitions(&mut self, field: &'static str) -> Result<TopicPartitions, Malformed> {
        self.array(field, |reader| {
            let topic = reader.string(field)?;
            Ok((topic, reader.array(field, |reader| reader.at(field).i32())?))
        })
    }
}

/// Writes a string, truncated to the 32,767 bytes that the format allows. No topic has a name that
/// long, so truncation cannot change which topics a message refers to.
fn put_string(out: &mut Vec<u8>, text: &str) {
    let size = text.floor_char_boundary(i16::MAX as usize);
    out.put_i16(size as i16);
    out.put_slice(&text.as_bytes()[..size]);
}

fn put_user_data(out: &mut Vec<u8>, user_data: Option<&[u8]>) {
    out.put_i32(user_data.map_or(-1, |data| data.len() as i32));
    out.put_slice(user_data.unwrap_or_default());
}

fn put_topic_partitions(out: &mut Vec<u8>, topics: &TopicPartitions) {
    out.put_i32(topics.len() as i32);
    for (topic, partitions) in topics {
        put_string(out, topic);
        out.put_i32(partitions.len() as i32);
        for partition in partitions {
            out.put_i32(*partition);
        }
    }
}
