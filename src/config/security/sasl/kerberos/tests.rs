//! Tests that need no KDC. `tests/compat/kerberos` covers the rest.

mod realm;

use super::configuration::{check_names, check_text};
use super::library::Library;
use super::options::{KerberosOptions, Location};
use super::rules::Rules;
use crate::jaas::{JaasFile, JavaOptions, LoginModule, VARIABLE};
use crate::security::sasl::mechanism::{Mechanism, Settings};
use crate::security::sasl::{SaslClient, SaslServer};
use crate::{SecurityProperties, Variables};

/// The first line has principals. Each other line has rules, and the user names that Kafka 4.4.0
/// derives in the default realm `A.COM`. `null` stands for an exception.
const RESULTS: &str = include_str!("kafka_results.jsonl");

const SERVICE: &str = "kafka/broker@A.COM";

fn properties(entry_options: &str, others: &[(&str, &str)]) -> SecurityProperties {
    let entry = format!(
        "{} required {entry_options};",
        LoginModule::Kerberos.class()
    );
    let entry = (!entry_options.is_empty()).then_some(("sasl.jaas.config", &*entry));
    let pairs = others.iter().copied().chain(entry);
    SecurityProperties::from_pairs(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())))
}

fn options(entry_options: &str, others: &[(&str, &str)]) -> Result<KerberosOptions, String> {
    let settings = Settings {
        properties: &properties(entry_options, others),
        mechanism: Mechanism::Gssapi,
    };
    KerberosOptions::read(&settings).map_err(|error| error.to_string())
}

fn java_options(text: &str) -> JavaOptions {
    JavaOptions::of(&Variables::from([(VARIABLE.to_owned(), text.into())]))
}

#[test]
fn rules_give_the_user_names_that_kafka_derives() {
    let mut lines = RESULTS.lines();
    let principals: Vec<String> = serde_json::from_str(lines.next().unwrap()).unwrap();
    for line in lines {
        let (text, of_kafka): (String, Option<Vec<Option<String>>>) =
            serde_json::from_str(line).unwrap();
        let users = |rules: Rules| principals.iter().map(|it| rules.apply(it).ok()).collect();
        let ours = Rules::parse(&text, "A.COM").ok().map(users);
        assert_eq!(ours, of_kafka, "{text}");
    }
}

#[test]
fn options_select_a_keytab_or_a_cache() {
    let named = |name: &str| Some(Location::Named(name.to_owned()));
    let keytab = "useKeyTab=TRUE principal=a keyTab";
    for (entry, expected) in [
        (String::new(), (None, Some(Location::Default))),
        ("keyTab=\"/k\"".to_owned(), (None, None)),
        (format!("{keytab}=\"/a:b\""), (named("FILE:/a:b"), None)),
        (format!("{keytab}=\"FILE:/k\""), (named("FILE:/k"), None)),
        (
            format!("{keytab}=\"file:///a%20b\" useTicketCache=true"),
            (named("FILE:/a b"), Some(Location::Default)),
        ),
        (
            "useTicketCache=true ticketCache=\"KCM:\"".to_owned(),
            (None, named("KCM:")),
        ),
    ] {
        let read = options(&entry, &[]).unwrap();
        assert_eq!((read.keytab, read.cache), expected, "{entry}");
    }
    let of_librdkafka = [
        ("sasl.kerberos.keytab", "/k"),
        ("sasl.kerberos.principal", "a"),
    ];
    let of_java = format!("{keytab}=\"/k\" serviceName=kafka");
    assert_eq!(options("", &of_librdkafka), options(&of_java, &[]));
}

#[test]
fn contradictory_options_are_rejected() {
    let service = [("sasl.kerberos.service.name", "kafka")];
    for (entry, expected) in [
        ("useKeyTab=true", "one principal"),
        ("useKeyTab=true principal=\"*\"", "one principal"),
        ("serviceName=other", "differs from the JAAS option"),
    ] {
        let error = options(entry, &service).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_gssapi_reads_the_kerberos_module_of_a_section() {
    let [plain, kerberos] = [LoginModule::Plain, LoginModule::Kerberos];
    let text = format!(
        "KafkaServer {{ {} required keyTab=\"${{k}}\"; {} required username=a; }};",
        kerberos.class(),
        plain.class()
    );
    let options = |java: &str, module| {
        let file = JaasFile::parse("f".to_owned(), text.as_bytes(), java_options(java))?;
        let options = file.server_section("A", module)?.unwrap().options(module);
        Ok::<_, String>(Vec::from_iter(options))
    };
    let only = |name: &str, value: &str| Ok(vec![(name.to_owned(), value.to_owned())]);
    assert_eq!(options("-Dk=b", kerberos), only("keyTab", "b"));
    assert_eq!(options("", plain), only("username", "a"));
    assert!(options("", kerberos).is_err());
}

#[test]
fn a_krb5_conf_that_the_library_would_not_read_is_an_error() {
    let named = "-Djava.security.krb5.conf=\"/absent\"";
    for (java, variable, expected) in [
        (named, None, "set KRB5_CONFIG=/absent"),
        (named, Some("/absent"), "cannot read /absent"),
        ("-Djava.security.krb5.realm=A.COM", None, "not supported"),
    ] {
        let error = check_names(&java_options(java), variable).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(check_names(&java_options(""), Some("/a:/b")), Ok(()));
    for text in [
        "\u{feff}[a]\n",
        "# a\n  [a]\n[b]\n",
        "[\0a\0]\0",
        "[a]\rb=c\r",
    ] {
        assert!(check_text(text.as_bytes()).is_err(), "{text:?}");
    }
    for text in ["", "\u{feff}# a\r\n[a]\r\n  [b]\r\n", "includedir /a\n"] {
        assert_eq!(check_text(text.as_bytes()), Ok(()), "{text:?}");
    }
}

/// Returns a keytab with one AES key of [`SERVICE`], in MIT's file format 0x502.
fn keytab() -> Vec<u8> {
    let counted = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
    let names = [&b"A.COM"[..], b"kafka", b"broker"].map(counted).concat();
    let type_time_version_and_cipher = [0, 0, 0, 1, 0, 0, 0, 0, 1, 0, 17];
    let key = counted(&[7; 16]);
    let entry = [&[0, 2][..], &names, &type_time_version_and_cipher, &key].concat();
    [&[5, 2, 0, 0][..], &counted(&entry)].concat()
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it writes keytabs")]
fn keytabs_are_checked_without_a_kdc() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keytab");
    let load = |principal: &str| {
        let entry = format!("useKeyTab=true keyTab={path:?} principal={principal:?}");
        let properties = properties(&entry, &[("sasl.enabled.mechanisms", "GSSAPI")]);
        let server = SaslServer::load(&properties).map_err(|error| error.to_string());
        let client = SaslClient::load(&properties, "GSSAPI");
        assert_eq!(client.is_ok(), server.is_ok());
        server
    };
    let error = |principal| load(principal).err().unwrap();
    if Library::get().is_err() {
        assert!(error(SERVICE).contains("libgssapi-krb5-2"));
        return;
    }
    assert!(error(SERVICE).contains("No such file"));
    std::fs::write(&path, "BQIAAAA=\n").unwrap();
    assert!(error(SERVICE).contains("is not a keytab"));
    std::fs::write(&path, keytab()).unwrap();
    assert!(error("kafka/other@A.COM").contains("kafka/other@A.COM"));
    let server = load(SERVICE).unwrap();
    let entry = format!("useKeyTab=true keyTab={path:?} principal={SERVICE:?}");
    let client = SaslClient::load(&properties(&entry, &[]), "GSSAPI").unwrap();
    let claim = client.claim_renewal("a").unwrap();
    assert!(client.claim_renewal("a").is_none() && client.claim_renewal("b").is_some());
    drop(claim);
    let claim = client.claim_renewal("a").unwrap();
    assert!(SaslClient::of_claim(&claim).is_some());
    drop(client);
    assert!(SaslClient::of_claim(&claim).is_none());
    let spnego = b"\x60\x08\x06\x06\x2b\x06\x01\x05\x05\x02";
    let forged = super::replays::tests::token(1, 0, &[]);
    let rejection = |token: &[u8]| {
        let mut exchange = server.start("GSSAPI").unwrap();
        exchange.step(token, 0, &|_, _| None).unwrap_err()
    };
    for token in [
        &b""[..],
        b"\x60",
        b"NTLMSSP\0",
        spnego,
        &[0xff; 1000],
        &forged,
    ] {
        let rejection = rejection(token);
        assert!(rejection.message.ends_with("mechanism GSSAPI") && !rejection.is_broker_fault);
        assert!(rejection.reason.contains("ticket"), "{}", rejection.reason);
    }
    std::fs::remove_file(&path).unwrap();
    assert!(rejection(&forged).is_broker_fault);
}
