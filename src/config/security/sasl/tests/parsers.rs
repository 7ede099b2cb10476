//! The JAAS syntax, and seeded property tests of all parsers.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed};

use super::PLAIN_MODULE;
use crate::security::sasl::oauth::{InitialResponse, client_message};
use crate::security::sasl::scram_messages::{ClientFirst, escape_name};
use crate::security::sasl::{fuzz, jaas};

/// Valid inputs, which the property test then corrupts.
const SAMPLES: &[&str] = &[
    "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"\\101\" /* */;",
    "a\0a\0password",
    "n,a=u=2Cser,n=u=2Cser,r=nonce,tokenauth=false",
    "r=clientserver,s=AAAA,i=4096",
    "c=biws,r=clientserver,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
    "v=AAAA",
    "n,,\x01auth=Bearer eyJhbGciOiJFZERTQSJ9.e30.AAAA\x01a=b\x01\x01",
    r#"{"keys":[{"kty":"RSA","n":"AA","e":"AQAB"},{"kty":"EC","crv":"P-256","x":"","y":""}]}"#,
    r#"{"iss":"issuer","aud":["kafka"],"nbf":-1e300,"exp":1e300}"#,
];

#[test]
fn jaas_accepts_kafkas_syntax() {
    let text = format!(
        "/* block */ shaded.{PLAIN_MODULE}\tREQUIRED // line\n a=word b = 'it\"s' \
         \"user_x y\"=\"a;b=c/d\" c=\"\\\"\\\\\\n\\101\\777\\q\" d=\"\" e=1 e=12345 ;\n"
    );
    let options = jaas::parse(&text).unwrap();
    let options: Vec<_> = options.iter().map(|(k, v)| (&**k, &**v)).collect();
    let expected = [
        ("a", "word"),
        ("b", "it\"s"),
        ("c", "\"\\\nA?7q"),
        ("d", ""),
        ("e", "12345"),
        ("user_x y", "a;b=c/d"),
    ];
    assert_eq!(options, expected);
}

#[test]
fn jaas_errors_never_quote_the_text() {
    for (text, expected) in [
        ("", "expected a login module"),
        ("hunter2 required;", "module is not supported"),
        ("MODULE hunter2;", "control flag"),
        ("MODULE required password=hunter2", "does not end with `;`"),
        ("MODULE required password=\"hunter2;", "not closed"),
        ("MODULE required a=b hunter2;", "option 2 is not"),
        ("MODULE required; MODULE required a=hunter2;", "exactly one"),
    ] {
        let error = jaas::parse(&text.replace("MODULE", PLAIN_MODULE)).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(39), ..Config::default() })]

    #[test]
    fn quoted_jaas_options_round_trip(options in btree_map("[a-z_]{1,9}", "\\PC{0,12}", 0..5)) {
        let mut text = format!("{PLAIN_MODULE} required");
        for (name, value) in &options {
            text += &format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
        }
        prop_assert_eq!(jaas::parse(&(text + ";")), Ok(options));
    }

    #[test]
    fn scram_user_names_round_trip(name in "[=,23CDa\u{e9}]{1,12}") {
        let message = format!("n,a={0},n={0},r=nonce", escape_name(&name));
        let first = ClientFirst::parse(message.as_bytes()).unwrap();
        prop_assert_eq!(first.authorization_id.as_ref(), Some(&name));
        prop_assert_eq!(first.user, name);
    }

    #[test]
    fn bearer_messages_round_trip(
        token in "[A-Za-z0-9._-]{1,40}",
        extensions in vec("[b-z]{1,5}=[ -~]{1,9}", 0..3),
    ) {
        let message = client_message(&token, &extensions);
        prop_assert_eq!(InitialResponse::parse(&message).unwrap().token, &token);
    }

    /// `fuzz` asserts that corrupt input never authenticates.
    #[test]
    fn corrupt_messages_are_handled(
        edits in vec((any::<Index>(), 0..4_usize, select(&b"\0\x01,=.\"\\/;\xc3\xa97"[..])), 0..4),
    ) {
        for sample in SAMPLES {
            let mut data = sample.as_bytes().to_vec();
            for (index, removed, byte) in &edits {
                let start = index.index(data.len());
                let end = data.len().min(start + removed);
                data.splice(start..end, [*byte]);
            }
            fuzz(&data);
        }
    }
}
