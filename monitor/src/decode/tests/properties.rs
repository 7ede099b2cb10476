//! Seeded properties of the decoders. `DECODE_SEEDS` raises the number of seeds.

use std::fmt::Write;

use fastrand::Rng;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::codec::{compile, decode, encode};
use super::java::{corpus, exact};
use crate::decode::wire::put_zigzag;
use crate::decode::{Schema, SchemaType, offsets, protobuf};

fn seeds() -> impl Iterator<Item = Rng> {
    let count = std::env::var("DECODE_SEEDS").map_or(100, |it| it.parse().unwrap());
    (0..count).map(Rng::with_seed)
}

fn mutate(random: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let start = random.usize(..=bytes.len());
    let end = bytes.len().min(start + random.usize(..3));
    match random.u8(..4) {
        0 => bytes.truncate(start),
        1 => drop(bytes.splice(start..end, [random.u8(..)])),
        2 => drop(bytes.splice(start..end, vec![0xff; random.usize(..11)])),
        _ => drop(bytes.splice(start..end, random.choice(*b"\0\x01[]{},;\""))),
    }
    bytes
}

/// Checks that corrupt data gives an error or valid JSON.
fn check_mutations(random: &mut Rng, schema: &Schema, data: &[u8]) {
    for _ in 0..20 {
        if let Ok(json) = decode(schema, &mutate(random, data)) {
            serde_json::from_str::<IgnoredAny>(&json.text).expect(&json.text);
        }
    }
}

/// Returns a random type other than a union, and appends a value of it.
fn avro_value(random: &mut Rng, out: &mut Vec<u8>, depth: usize) -> Value {
    let name = format!("n.T{}", random.u64(..));
    match if depth == 0 {
        7
    } else {
        random.usize(..if depth < 4 { 8 } else { 5 })
    } {
        0 => {
            put_zigzag(out, random.i64(..) >> random.u8(..64));
            let logical = [
                "",
                "time-micros",
                "timestamp-millis",
                "local-timestamp-nanos",
            ];
            json!({ "type": "long", "logicalType": random.choice(logical) })
        }
        1 => {
            put_zigzag(out, (random.i32(..) >> random.u8(..32)).into());
            json!({ "type": "int", "logicalType": random.choice(["", "date", "time-millis"]) })
        }
        2 => {
            let text: String = (0..random.u8(..4)).map(|_| random.char(..)).collect();
            put_zigzag(out, text.len() as i64);
            out.extend(text.bytes());
            json!(random.choice(["string", "bytes"]))
        }
        3 => {
            out.extend((random.i128(..) >> random.u8(2..128)).to_be_bytes());
            json!({
                "type": "fixed", "name": name, "size": 16, "precision": 38,
                "scale": random.u8(..39), "logicalType": random.choice(["", "uuid", "decimal"]),
            })
        }
        4 => {
            out.extend((1.0 / f64::from(random.i8(..))).to_le_bytes());
            json!("double")
        }
        5 => {
            out.extend(b"\x02\x02");
            let items = json!(["null", avro_value(random, out, depth + 1)]);
            out.push(0);
            json!({ "type": "array", "items": items })
        }
        6 => {
            out.extend(b"\x02\x02k");
            let values = avro_value(random, out, depth + 1);
            out.push(0);
            json!({ "type": "map", "values": values })
        }
        _ => {
            let fields = (0..random.u8(1..6)).map(|index| {
                json!({ "name": format!("f-{index}"), "type": avro_value(random, out, depth + 1) })
            });
            json!({ "type": "record", "name": name, "fields": Value::from_iter(fields) })
        }
    }
}

#[test]
fn avro_round_trips_and_reports_every_truncation() {
    for mut random in seeds() {
        let mut data = Vec::new();
        let text = avro_value(&mut random, &mut data, 0).to_string();
        let schema = compile(SchemaType::Avro, &text);
        let json = decode(&schema, &data).unwrap();
        assert_eq!(json.problem, None, "{text}");
        assert_eq!(encode(&schema, &json.text), data, "{text}");
        for size in 0..data.len() {
            let json = decode(&schema, &data[..size]).ok();
            assert!(json.is_none_or(|it| it.problem.is_some()), "{text}");
        }
        check_mutations(&mut random, &schema, &data);
    }
}

fn protobuf_schema(random: &mut Rng) -> String {
    const KINDS: &str = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 \
                         sfixed64 bool string bytes float double E M M";
    let kinds: Vec<_> = KINDS.split(' ').collect();
    let syntax = random.u8(2..=3);
    let mut text = format!("syntax = 'proto{syntax}'; enum E {{ A = 0; B = 1; }} message M {{");
    for n in 1..8 {
        let (kind, key) = (random.choice(&kinds).unwrap(), kinds[random.usize(..12)]);
        _ = match random.u8(..5) {
            0 => write!(text, "optional {kind} f{n} = {n};"),
            1 => write!(text, "repeated {kind} f{n} = {n};"),
            2 => write!(text, "map<{key}, {kind}> f{n} = {n};"),
            3 => write!(
                text,
                "oneof o{n} {{ {kind} f{n} = {n}; {key} g{n} = 1{n}; }}"
            ),
            _ if syntax == 3 => write!(text, "{kind} f{n} = {n};"),
            _ => write!(
                text,
                "optional group G{n} = {n} {{ optional {kind} f = 1; }}"
            ),
        };
    }
    text + "}"
}

/// Returns fields in any order and with repetitions, both packed and not.
fn protobuf_message(random: &mut Rng, message: &MessageDescriptor, depth: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for _ in 0..random.usize(..=12 >> depth) {
        let field = random.choice(message.fields()).unwrap();
        let (number, mut varint) = (random.i64(..) >> random.u8(..64), Vec::new());
        encode_varint(number as u64, &mut varint);
        let (mut wire_type, mut bytes) = match field.kind() {
            Kind::Message(it) => (2, protobuf_message(random, &it, depth + 1)),
            Kind::String | Kind::Bytes => (2, random.char(..).to_string().into()),
            Kind::Float => (5, f32::from(number as i16).to_le_bytes().into()),
            Kind::Double => (1, f64::from(number as i32).to_le_bytes().into()),
            Kind::Fixed32 | Kind::Sfixed32 => (5, (number as i32).to_le_bytes().into()),
            Kind::Fixed64 | Kind::Sfixed64 => (1, number.to_le_bytes().into()),
            _ => (0, varint),
        };
        let tag = u64::from(field.number()) << 3;
        if field.is_group() {
            wire_type = 3;
            encode_varint(tag | 4, &mut bytes);
        } else if field.is_list() && random.bool() {
            (wire_type, bytes) = (2, bytes.repeat(random.usize(..3)));
        }
        encode_varint(tag | wire_type, &mut out);
        if wire_type == 2 {
            encode_varint(bytes.len() as u64, &mut out);
        }
        out.extend(bytes);
    }
    out
}

#[test]
fn protobuf_round_trips_and_agrees_with_prost() {
    let options = SerializeOptions::new().skip_default_fields(false);
    for mut random in seeds() {
        let text = protobuf_schema(&mut random);
        let message = protobuf::message_at(&protobuf::compile(&text, &[]).unwrap(), &[0]).unwrap();
        let data = [vec![0], protobuf_message(&mut random, &message, 0)].concat();
        let schema = compile(SchemaType::Protobuf, &text);
        let json = decode(&schema, &data).unwrap();
        let expected = DynamicMessage::decode(message, &data[1..]).unwrap();
        let expected = expected.serialize_with_options(serde_json::value::Serializer, &options);
        let expected = expected.unwrap().to_string().replace("#E", "");
        assert_eq!(
            (exact(&json.text), json.problem),
            (exact(&expected), None),
            "{text}"
        );
        let again = decode(&schema, &encode(&schema, &json.text)).unwrap();
        assert_eq!(again.text, json.text, "{text}");
        check_mutations(&mut random, &schema, &data);
    }
}

#[test]
fn corrupt_schemas_and_records_give_an_error_or_valid_json() {
    let corpus = corpus();
    for mut random in seeds() {
        let (definition, samples) = random.choice(&corpus).unwrap();
        let data = random.choice(samples).unwrap().bytes();
        let corrupt = mutate(&mut random, definition.schema.as_bytes());
        for text in [&definition.schema, &*String::from_utf8_lossy(&corrupt)] {
            if let Ok(schema) = Schema::compile(definition.schema_type, text, &[]) {
                check_mutations(&mut random, &schema, &data);
            }
        }
    }
}

#[test]
fn any_consumer_offsets_record_gives_an_error_or_valid_json() {
    let mut decoded_count = 0;
    for mut random in seeds() {
        let mut record = |types| {
            let mut bytes = vec![0, random.u8(..types)];
            bytes.extend((0..40).map(|_| u8::from(random.u8(..4) == 0)));
            mutate(&mut random, &bytes)
        };
        let (key, value) = (record(24), record(5));
        let keys = (0..key.len()).map(|size| offsets::decode_key(&key[..size]));
        let values = (0..value.len()).map(|size| offsets::decode_value(&key, &value[..size]));
        for text in keys.chain(values).flatten() {
            serde_json::from_str::<IgnoredAny>(&text).expect(&text);
            decoded_count += 1;
        }
    }
    assert!(decoded_count > 0);
}
