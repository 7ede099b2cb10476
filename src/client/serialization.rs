//! Serializers and deserializers for keys and values, and a producer that applies them.

use std::borrow::Cow;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ClientError;
use super::producer::{Delivery, Producer, ProducerRecord, TopicProducer};

/// The reason why a key or value cannot be serialized or deserialized.
pub type SerdeError = Box<dyn std::error::Error + Send + Sync>;

/// Converts keys or values to bytes for a [`TypedProducer`]. Nulls bypass it.
pub trait Serializer {
    type Input: ?Sized;

    fn serialize<'a>(
        &self,
        topic: &str,
        data: &'a Self::Input,
    ) -> Result<Cow<'a, [u8]>, SerdeError>;
}

/// Converts bytes to keys or values for
/// [`Consumer::poll_with`](crate::client::Consumer::poll_with). Nulls bypass it.
pub trait Deserializer {
    type Output;

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Self::Output, SerdeError>;
}

/// Bytes, unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct BytesSerde;

impl Serializer for BytesSerde {
    type Input = [u8];

    fn serialize<'a>(&self, _: &str, data: &'a [u8]) -> Result<Cow<'a, [u8]>, SerdeError> {
        Ok(data.into())
    }
}

impl Deserializer for BytesSerde {
    type Output = Bytes;

    fn deserialize(&self, _: &str, bytes: &Bytes) -> Result<Bytes, SerdeError> {
        Ok(bytes.clone())
    }
}

/// UTF-8 text, as Kafka's `StringSerializer`. Invalid UTF-8 is an error instead of being replaced.
#[derive(Clone, Copy, Debug, Default)]
pub struct StringSerde;

impl Serializer for StringSerde {
    type Input = str;

    fn serialize<'a>(&self, _: &str, data: &'a str) -> Result<Cow<'a, [u8]>, SerdeError> {
        Ok(data.as_bytes().into())
    }
}

impl Deserializer for StringSerde {
    type Output = String;

    fn deserialize(&self, _: &str, bytes: &Bytes) -> Result<String, SerdeError> {
        Ok(str::from_utf8(bytes)?.to_owned())
    }
}

macro_rules! integer_serde {
    ($(#[$doc:meta])* $name:ident, $integer:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default)]
        pub struct $name;

        impl Serializer for $name {
            type Input = $integer;

            fn serialize<'a>(
                &self,
                _: &str,
                data: &'a $integer,
            ) -> Result<Cow<'a, [u8]>, SerdeError> {
                Ok(data.to_be_bytes().to_vec().into())
            }
        }

        impl Deserializer for $name {
            type Output = $integer;

            fn deserialize(&self, _: &str, bytes: &Bytes) -> Result<$integer, SerdeError> {
                let (expected, found) = (size_of::<$integer>(), bytes.len());
                let reason = |_| format!("expected {expected} bytes for an integer, found {found}");
                Ok(<$integer>::from_be_bytes(bytes[..].try_into().map_err(reason)?))
            }
        }
    };
}

integer_serde! {
    /// Four big-endian bytes, as Kafka's `IntegerSerializer`.
    IntegerSerde, i32
}

integer_serde! {
    /// Eight big-endian bytes, as Kafka's `LongSerializer`.
    LongSerde, i64
}

/// JSON, for any type that implements serde's traits.
pub struct JsonSerde<T>(PhantomData<fn(T) -> T>);

impl<T> JsonSerde<T> {
    pub fn new() -> JsonSerde<T> {
        JsonSerde(PhantomData)
    }
}

impl<T> Default for JsonSerde<T> {
    fn default() -> JsonSerde<T> {
        JsonSerde::new()
    }
}

impl<T: Serialize> Serializer for JsonSerde<T> {
    type Input = T;

    fn serialize<'a>(&self, _: &str, data: &'a T) -> Result<Cow<'a, [u8]>, SerdeError> {
        Ok(serde_json::to_vec(data)?.into())
    }
}

impl<T: DeserializeOwned> Deserializer for JsonSerde<T> {
    type Output = T;

    fn deserialize(&self, _: &str, bytes: &Bytes) -> Result<T, SerdeError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// A producer for one topic that serializes keys with `K` and values with `V`.
pub struct TypedProducer<K, V> {
    producer: TopicProducer,
    topic: String,
    keys: K,
    values: V,
}

impl<K: Serializer, V: Serializer> TypedProducer<K, V> {
    /// Waits until the topic is known, as [`Producer::topic`] does.
    pub async fn new(
        producer: &Producer,
        topic: &str,
        keys: K,
        values: V,
    ) -> Result<TypedProducer<K, V>, ClientError> {
        Ok(TypedProducer {
            producer: producer.topic(topic).await?,
            topic: topic.to_owned(),
            keys,
            values,
        })
    }

    /// Serializes a record and queues it as [`TopicProducer::send`] does. If a serializer fails,
    /// returns [`ClientError::Invalid`] and sends nothing.
    pub async fn send(
        &self,
        key: Option<&K::Input>,
        value: Option<&V::Input>,
    ) -> Result<Delivery, ClientError> {
        self.send_with(key, value, &ProducerRecord::default()).await
    }

    /// As [`TypedProducer::send`], with the partition, headers and timestamp of `template`.
    pub async fn send_with(
        &self,
        key: Option<&K::Input>,
        value: Option<&V::Input>,
        template: &ProducerRecord<'_>,
    ) -> Result<Delivery, ClientError> {
        let topic = &self.topic;
        let failed = |part: &str, reason: SerdeError| {
            let message = format!("cannot serialize a {part} for topic `{topic}`: {reason}");
            ClientError::Invalid(message.into())
        };
        let key = key.map(|key| self.keys.serialize(topic, key));
        let key = key.transpose().map_err(|reason| failed("key", reason))?;
        let value = value.map(|value| self.values.serialize(topic, value));
        let value = value
            .transpose()
            .map_err(|reason| failed("value", reason))?;
        let record = ProducerRecord {
            key: key.as_deref(),
            value: value.as_deref(),
            ..*template
        };
        self.producer.send(&record).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<S: Serializer + Deserializer>(serde: S, data: &S::Input, bytes: &'static [u8])
    where
        S::Output: std::borrow::Borrow<S::Input>,
        S::Input: PartialEq + std::fmt::Debug,
    {
        assert_eq!(&*serde.serialize("t", data).unwrap(), bytes);
        let read = serde.deserialize("t", &Bytes::from_static(bytes)).unwrap();
        assert_eq!(std::borrow::Borrow::<S::Input>::borrow(&read), data);
    }

    #[test]
    fn formats_are_kafkas() {
        check(BytesSerde, &b"\xff\0"[..], b"\xff\0");
        check(StringSerde, "\u{e9}", b"\xc3\xa9");
        check(IntegerSerde, &-2, b"\xff\xff\xff\xfe");
        check(LongSerde, &258, b"\0\0\0\0\0\0\x01\x02");
        check(JsonSerde::<(u8, bool)>::new(), &(1, true), b"[1,true]");
    }

    #[test]
    fn invalid_bytes_are_errors() {
        let bytes = Bytes::from_static(b"\xff\0\0");
        let error = IntegerSerde.deserialize("t", &bytes).unwrap_err();
        assert_eq!(
            error.to_string(),
            "expected 4 bytes for an integer, found 3"
        );
        assert!(LongSerde.deserialize("t", &bytes).is_err());
        assert!(StringSerde.deserialize("t", &bytes).is_err());
        assert!(JsonSerde::<u8>::new().deserialize("t", &bytes).is_err());
    }
}
