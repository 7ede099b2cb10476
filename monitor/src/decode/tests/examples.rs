//! Schemas that registries hold, and data that does not fit its schema.

use serde_json::{Value, json};

use super::codec::{compile, decode, encode};
use crate::decode::{Schema, SchemaType};

fn proto(body: &str) -> Schema {
    compile(SchemaType::Protobuf, &format!("syntax = 'proto3'; {body}"))
}

/// Returns a record whose field `x` lies between two integers.
fn avro(x: Value) -> Schema {
    let fields = [("a", json!("int")), ("x", x), ("z", json!("int"))];
    let fields = fields.map(|(name, schema)| json!({ "name": name, "type": schema }));
    let record = json!({ "type": "record", "name": "R", "fields": fields });
    compile(SchemaType::Avro, &record.to_string())
}

#[track_caller]
fn round_trip(schema: &Schema, data: &[u8], text: &str) {
    let json = decode(schema, data).unwrap();
    assert_eq!((&*json.text, json.problem), (text, None));
    assert_eq!(encode(schema, text), data);
}

#[test]
fn options_need_no_definition_and_json_name_still_applies() {
    for options in [
        "json_name = 'b'",
        "(confluent.field_meta) = { params: [{ key: 'a]', value: ';' }, {}] }, json_name = 'b'",
        "json_name = 'b', (confluent.field_meta).tags = ['A', 'é'] /* ] */",
        "a = 1, (c) = { d <e: 1>; }, json_name = 'b', packed = false",
    ] {
        let schema = proto(&format!(
            "import 'validate/validate.proto'; option (a) = [1, 2]; option b = {{ c: 1; }};
             message M {{ option (d).e = -1; int32 option = 1 [{options}]; }}
             enum E {{ A = 0 [(f) = 'g']; B = 0; }} service S {{ rpc R (X) returns (Y); }}"
        ));
        round_trip(&schema, b"\0\x08\x07", r#"{"option":7}"#);
        assert_eq!(encode(&schema, r#"{"b":7}"#), b"\0\x08\x07");
    }
}

#[test]
fn an_error_in_a_schema_has_its_line() {
    let text = "option (a) = {\n};\nmessage M { optional Lost a = 1; }";
    let error = Schema::compile(SchemaType::Protobuf, text, &[]).err();
    let error = error.unwrap().to_string();
    assert!(error.contains(":3:") && error.contains("Lost"), "{error}");
}

#[test]
fn conflicting_names_can_be_encoded() {
    let schema = proto(
        "message M { optional A x = 1; B _x = 2; } enum A { P = 0; Q = 1; } enum B { Q = 2; }",
    );
    round_trip(&schema, b"\0\x08\x01\x10\x02", r#"{"x":"Q","_x":"Q"}"#);
}

#[test]
fn decimals_of_connect_and_debezium_are_numbers() {
    let fields = json!([{ "name": "scale", "type": "int" }, { "name": "value", "type": "bytes" }]);
    let name = "io.debezium.data.VariableScaleDecimal";
    let schema = avro(json!(["null", { "type": "record", "name": name, "fields": fields }]));
    round_trip(
        &schema,
        b"\0\x02\x04\x04\x04\xd2\0",
        r#"{"a":0,"x":12.34,"z":0}"#,
    );
    let schema = avro(json!({
        "type": "bytes", "logicalType": "decimal", "precision": 5, "scale": -2,
        "connect.name": "org.apache.kafka.connect.data.Decimal",
        "connect.parameters": { "scale": "-2" },
    }));
    round_trip(&schema, b"\0\x02\xff\0", r#"{"a":0,"x":-100,"z":0}"#);
    let key = r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#;
    round_trip(&compile(SchemaType::Avro, key), b"\x04\xd2", "12.34");
    let schema = proto(
        "import 'confluent/type/decimal.proto';
         message M { confluent.type.Decimal c = 1; VariableScaleDecimal d = 2;
           message VariableScaleDecimal { int32 scale = 1; bytes value = 2; } }",
    );
    let data = b"\0\x0a\x08\x0a\x02\x04\xd2\x10\x04\x18\x02\x12\x05\x08\x02\x12\x01\xf6";
    round_trip(&schema, data, r#"{"c":12.34,"d":-0.10}"#);
    let fields = r#"{"c":{"value":"BNI=","precision":4,"scale":2},"d":-0.10}"#;
    assert_eq!(encode(&schema, fields), data);
}

#[test]
fn a_bad_avro_field_leaves_the_others() {
    let symbols = json!({ "type": "enum", "name": "E", "symbols": ["A"] });
    let decimal = json!({ "type": "bytes", "logicalType": "decimal", "precision": 1 });
    for (schema, data, rest) in [
        (json!("string"), &b"\x04a\xff"[..], "\"a\u{fffd}\",\"z\":2"),
        (json!("boolean"), b"\x07", "null,\"z\":2"),
        (symbols, b"\x01", "null,\"z\":2"),
        (decimal, b"\0", "null,\"z\":2"),
        (json!(["null"]), b"\x02", "null"),
        (json!({ "type": "array", "items": "int" }), b"\x08", "[2]"),
    ] {
        let json = decode(&avro(schema), &[b"\x02", data, b"\x04"].concat()).unwrap();
        assert_eq!(json.text, format!("{{\"a\":1,\"x\":{rest}}}"));
        assert!(json.problem.unwrap().starts_with("field x: "));
    }
}

#[test]
fn a_bad_protobuf_field_leaves_the_others() {
    let late = b"\x0a\x07\x08\x80\xd0\x95\xff\xbc\x31";
    let seconds = r#""x":{"seconds":1700000000000,"nanos":0},"z":2"#;
    for (kind, data, fields, is_malformed) in [
        (
            "string",
            &b"\x0a\x01\xff"[..],
            "\"x\":\"\u{fffd}\",\"z\":2",
            true,
        ),
        (
            "int32",
            b"\x0a\x01a",
            r#""z":2,"@unknown_fields":[1]"#,
            true,
        ),
        ("M", b"\x0a\x01\x10", r#""x":{},"z":2"#, true),
        (
            "repeated int32",
            b"\x0a\x02\x01\x80",
            r#""x":[1,null],"z":2"#,
            true,
        ),
        ("int32", b"\x08\x01\x1a\x7f", r#""x":1"#, true),
        ("google.protobuf.Timestamp", late, seconds, false),
    ] {
        let import = "import 'google/protobuf/timestamp.proto';";
        let schema = proto(&format!(
            "{import} message M {{ {kind} x = 1; int32 z = 2; }}"
        ));
        let json = decode(&schema, &[b"\0", data, b"\x10\x02"].concat()).unwrap();
        assert_eq!(json.text, format!("{{{fields}}}"));
        assert_eq!(json.problem.is_some(), is_malformed, "{kind}");
    }
}

#[test]
fn well_known_types_round_trip() {
    let imports = ["any", "duration", "field_mask", "struct", "wrappers"];
    let imports = imports
        .map(|it| format!("import 'google/protobuf/{it}.proto';"))
        .concat();
    for (kind, value) in [
        ("Any", r#"{"@type":"type.googleapis.com/N","e":{"k":"B"}}"#),
        (
            "Any",
            r#"{"@type":"type.googleapis.com/google.protobuf.Duration","value":"-1.500s"}"#,
        ),
        ("FieldMask", r#""a.bC,d""#),
        ("Value", r#"[null,{"a":1.5},"b",true]"#),
        ("UInt64Value", "18446744073709551615"),
    ] {
        let schema = proto(&format!(
            "{imports} message M {{ google.protobuf.{kind} x = 1; }}
             message N {{ map<string, E> e = 1; }} enum E {{ A = 0; B = 1; }}"
        ));
        let text = format!("{{\"x\":{value}}}");
        round_trip(&schema, &encode(&schema, &text), &text);
    }
}

#[test]
fn protobuf_limits_are_errors() {
    let many = [&[0][..], &b"\x0a\0".repeat(100_000)].concat();
    for (body, data, reason) in [
        (
            "message M { repeated M m = 1; }",
            &many[..],
            "100000 messages",
        ),
        (
            "package google.protobuf; message Struct { Struct s = 1; }",
            &[0],
            "64 levels",
        ),
    ] {
        assert!(
            decode(&proto(body), data)
                .unwrap_err()
                .to_string()
                .contains(reason)
        );
    }
}
