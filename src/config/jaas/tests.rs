//! JAAS files against the results of Kafka 4.4.0 on OpenJDK 17.

use super::*;
use crate::Variables;

/// Each line has a file, in which `PLAIN` and `SCRAM` stand for the modules' classes. Then come
/// the options that Kafka uses for PLAIN on the listener `A` with `-Dp=value`, or `null` if it
/// rejects the file. The last field is `lenient` or `strict` where Ringlog differs on purpose.
const RESULTS: &str = include_str!("kafka_results.jsonl");

fn java_options(text: &str) -> JavaOptions {
    let variables = [(VARIABLE, text), ("HOME", "/home/a")];
    JavaOptions::of(&Variables::from(
        variables.map(|(k, v)| (k.into(), v.into())),
    ))
}

fn plain_options(text: &str) -> Result<Options, String> {
    let text = text.replace("PLAIN", LoginModule::Plain.class());
    let text = text.replace("SCRAM", LoginModule::Scram.class());
    let file = JaasFile::parse("f".to_owned(), text.as_bytes(), java_options("-Dp=value"))?;
    let section = file.server_section("A", LoginModule::Plain)?;
    let section = section.ok_or("no section")?;
    parse(&section.entry(LoginModule::Plain))
}

#[test]
fn files_give_the_options_that_kafka_uses() {
    for line in RESULTS.lines() {
        let (text, of_kafka, difference): (String, Option<Options>, String) =
            serde_json::from_str(line).unwrap();
        let ours = plain_options(&text).ok();
        match difference.as_str() {
            "lenient" => assert!(ours.is_some() && of_kafka.is_none(), "{line}"),
            "strict" => assert!(ours.is_none() && of_kafka.is_some(), "{line}"),
            _ => assert_eq!(ours, of_kafka, "{line}"),
        }
    }
}

#[test]
fn errors_give_the_line_and_never_quote_the_text() {
    for (entry, expected) in [
        ("PLAIN required a=hunter2 };", "add `;` after the last"),
        ("PLAIN required a=hunter2; }", "add `;` after the `}`"),
        ("PLAIN required a=\"hunter2;\n};", "not closed"),
        ("PLAIN required a=\"${hunter2}\"; };", "no system property"),
        ("hunter2 required; };", "module is not supported"),
        ("}; # hunter2", "with `//`"),
    ] {
        let error = plain_options(&format!("/*\r\n*/ KafkaServer {{ //\r{entry}")).unwrap_err();
        assert!(
            error.starts_with("f:3: ") && error.contains(expected),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_path_has_javas_spellings() {
    let path = |value: &str| {
        let text = format!("-Dx=1\n-Djava.security.auth.login.config={value} -Xmx1G");
        java_options(&text).jaas_path()
    };
    for (value, expected) in [
        ("=/a.conf", "/a.conf"),
        ("\"/a.conf\"", "/a.conf"),
        ("file:/a%20b.conf", "/a b.conf"),
        ("file:///a.conf", "/a.conf"),
        ("${user.home}${/}a${x}", "/home/a/a1"),
    ] {
        assert_eq!(path(value), Ok(Some(expected.into())));
    }
    for value in ["", "https://example.com/a", "file://other/a", "${y}"] {
        assert!(path(value).unwrap_err().contains(VARIABLE), "{value}");
    }
    assert_eq!(java_options("-Xmx1G").jaas_path(), Ok(None));
}
