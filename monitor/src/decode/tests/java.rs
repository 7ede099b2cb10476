//! Records that Java's libraries wrote and read, from `monitor/tests/reference/run`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::codec::{compile, decode};
use crate::decode::decimal;
use crate::decode::schema::Definition;

#[derive(Deserialize)]
pub(super) struct Sample {
    data: String,
    r#type: String,
    value: Box<RawValue>,
}

impl Sample {
    pub(super) fn bytes(&self) -> Vec<u8> {
        BASE64_STANDARD.decode(&self.data).unwrap()
    }
}

pub(super) fn corpus() -> Vec<(Definition, Vec<Sample>)> {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/data/java-records.jsonl"
    );
    let mut corpus = Vec::new();
    for line in std::fs::read_to_string(path).unwrap().lines() {
        match serde_json::from_str(line) {
            Ok(definition) => corpus.push((definition, Vec::new())),
            Err(_) => corpus
                .last_mut()
                .unwrap()
                .1
                .push(serde_json::from_str(line).unwrap()),
        }
    }
    assert!(!corpus.is_empty());
    corpus
}

/// Makes the spellings of a number equal, including Protobuf's string, without losing digits.
pub(super) fn exact(json: &str) -> Value {
    if let Ok(entries) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        entries
            .into_iter()
            .map(|(key, it)| (key, exact(it.get())))
            .collect()
    } else if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) {
        items.iter().map(|it| exact(it.get())).collect()
    } else if let Ok(number) = decimal::parse(json.trim_matches('"')) {
        number.normalized().to_string().into()
    } else {
        serde_json::from_str(json).unwrap()
    }
}

#[test]
fn records_have_the_values_and_types_that_java_reads() {
    for (definition, samples) in corpus() {
        let schema = compile(definition.schema_type, &definition.schema);
        for sample in samples {
            let json = decode(&schema, &sample.bytes()).unwrap();
            assert_eq!(
                exact(&json.text),
                exact(sample.value.get()),
                "{}",
                sample.data
            );
            assert_eq!((json.type_name, json.problem), (Some(sample.r#type), None));
        }
    }
}
