//! The values of `ringlog format --add-scram`, in the syntax of `kafka-storage format`.
//!
//! **Invariant:** an error quotes nothing from the value, which may hold a password anywhere.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_config::decode_properties;
use ringlog_config::security::files;
use ringlog_config::security::scram::{
    ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism, random_salt, salted_password,
};
use ringlog_controller::SECURITY_NAME_SIZE_MAX;
use ringlog_state::metadata::SecurityRecord;

const CREDENTIALS_MAX: usize = 1000;
const FILE_SIZE_MAX: usize = 1 << 20;

const EXAMPLE: &str = "'SCRAM-SHA-256=[name=alice,password=secret]'";
const KEYS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];

/// One value. It is parsed after the command line, because clap quotes a value that it rejects.
#[derive(Clone)]
pub(super) struct ScramArgument(String);

impl From<String> for ScramArgument {
    fn from(text: String) -> ScramArgument {
        ScramArgument(text)
    }
}

impl std::fmt::Debug for ScramArgument {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

/// An argument of the form `@FILE` stands for the lines of that file.
pub(super) fn parse_all(arguments: &[ScramArgument]) -> Result<Vec<SecurityRecord>> {
    let mut records = Vec::new();
    for (ScramArgument(text), number) in arguments.iter().zip(1..) {
        let Some(path) = text.strip_prefix('@') else {
            let invalid = || format!("--add-scram number {number} is invalid");
            records.push(parse(text).with_context(invalid)?);
            continue;
        };
        let bytes = files::read(Path::new(path), FILE_SIZE_MAX);
        let bytes = bytes.map_err(|error| anyhow!("--add-scram: {error}"))?;
        let lines = decode_properties(&bytes).map_err(|cause| anyhow!("{path}: {cause}"))?;
        let lines = lines.lines().zip(1..);
        let count_before = records.len();
        for (line, number) in lines.filter(|(line, _)| !line.trim().is_empty()) {
            let invalid = || format!("--add-scram: line {number} of {path} is invalid");
            records.push(parse(line).with_context(invalid)?);
        }
        ensure!(records.len() > count_before, "--add-scram: {path} is empty");
    }
    ensure!(
        records.len() <= CREDENTIALS_MAX,
        "--add-scram takes at most {CREDENTIALS_MAX} credentials; add the rest with `ringlog user`"
    );
    Ok(records)
}

fn parse(text: &str) -> Result<SecurityRecord> {
    let parts = text.trim().split_once("=[");
    let parts = parts.and_then(|(mechanism, rest)| Some((mechanism, rest.strip_suffix(']')?)));
    let (mechanism, list) = parts.ok_or_else(|| anyhow!("expected a value such as {EXAMPLE}"))?;
    let mechanism = ScramMechanism::from_name(mechanism)
        .context("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512")?;
    let fields = fields(list)?;
    let user = *fields.get("name").context("it needs a name")?;
    ensure!(
        (1..=SECURITY_NAME_SIZE_MAX).contains(&user.len()),
        "the name must have 1 to {SECURITY_NAME_SIZE_MAX} bytes"
    );
    Ok(SecurityRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential: Some(credential(mechanism, &fields)?),
    })
}

/// Splits `key=value,key="value"`. A quoted value may contain commas.
fn fields(mut list: &str) -> Result<BTreeMap<&str, &str>> {
    let mut fields = BTreeMap::new();
    while !list.is_empty() {
        let field = list.split_once('=').map(|(key, rest)| (key.trim(), rest));
        let Some((key, rest)) = field.filter(|(key, _)| KEYS.contains(key)) else {
            bail!(
                "expected key=value with the keys {}; put a value with commas in double quotes",
                KEYS.join(", ")
            );
        };
        let quoted = rest.strip_prefix('"').and_then(|inner| {
            let last = || Some((inner.strip_suffix('"')?, ""));
            inner.split_once("\",").or_else(last)
        });
        let (value, rest) = quoted.or(rest.split_once(',')).unwrap_or((rest, ""));
        ensure!(fields.insert(key, value).is_none(), "{key} is given twice");
        list = rest;
    }
    Ok(fields)
}

fn credential(mechanism: ScramMechanism, fields: &BTreeMap<&str, &str>) -> Result<ScramCredential> {
    let iterations = fields.get("iterations");
    let iterations = iterations.map_or(Some(ITERATIONS_MIN), |text| text.parse().ok());
    let iterations = iterations
        .filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count))
        .with_context(|| format!("iterations must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}"))?;
    let bytes = |key: &str| {
        let decoded = fields.get(key).map(|text| STANDARD.decode(text));
        (decoded.transpose()).map_err(|_| anyhow!("{key} must be in base64"))
    };
    let (salt, salted) = match (
        fields.get("password"),
        bytes("salt")?,
        bytes("saltedpassword")?,
    ) {
        (Some(&""), ..) => bail!("the password is empty"),
        (Some(password), salt, _) => {
            let salt = salt.unwrap_or_else(random_salt);
            let salted = salted_password(mechanism, password, &salt, iterations);
            (salt, salted)
        }
        (None, Some(salt), Some(salted)) => (salt, salted),
        (None, ..) => bail!("it needs a password, or a salt and a saltedpassword"),
    };
    ensure!(
        (1..=SECURITY_NAME_SIZE_MAX).contains(&salt.len()),
        "the salt must have 1 to {SECURITY_NAME_SIZE_MAX} bytes"
    );
    let size = mechanism.digest_size();
    ensure!(
        salted.len() == size,
        "saltedpassword must have {size} bytes"
    );
    let credential = ScramCredential::from_salted_password(mechanism, &salted, &salt, iterations);
    Ok(credential)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (String, ScramCredential) {
        match parse(text).unwrap() {
            SecurityRecord::Credential {
                user,
                credential: Some(credential),
                ..
            } => (user, credential),
            other => panic!("{other}"),
        }
    }

    #[test]
    fn a_password_and_its_salted_form_give_the_same_credential() {
        let salted = salted_password(ScramMechanism::Sha512, "a,b=]\"c", b"salt", 8192);
        let common = "SCRAM-SHA-512=[name=\"al ice\",iterations=8192,salt=c2FsdA==";
        let by_password = parsed(&format!("{common},password=\"a,b=]\"c\"]"));
        let by_salted = parsed(&format!(
            "{common},saltedpassword={}]",
            STANDARD.encode(salted)
        ));
        assert_eq!(by_password, by_salted);
        assert_eq!(
            (&*by_password.0, by_password.1.iterations),
            ("al ice", 8192)
        );
    }

    #[test]
    fn a_file_may_have_a_byte_order_mark() {
        use std::io::Write;

        let text = "\u{feff}SCRAM-SHA-256=[name=a,password=b] \r\n\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), utf16.as_slice()] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(bytes).unwrap();
            let argument = ScramArgument(format!("@{}", file.path().display()));
            assert_eq!(parse_all(&[argument]).unwrap().len(), 1);
        }
    }

    #[test]
    fn errors_name_the_cause_and_quote_nothing() {
        for (text, cause) in [
            ("", "such as"),
            ("SCRAM-SHA-256=[name=a,password=hunter2", "such as"),
            ("hunter2=[name=a,password=b]", "mechanism"),
            ("SCRAM-SHA-256=[password=hunter2]", "needs a name"),
            ("SCRAM-SHA-256=[name=,password=hunter2]", "name must have"),
            ("SCRAM-SHA-256=[name=a]", "needs a password"),
            ("SCRAM-SHA-256=[name=a,password=]", "is empty"),
            ("SCRAM-SHA-256=[name=a,password=b,hunter2]", "double quotes"),
            ("SCRAM-SHA-256=[name=a,password=b,hunter2=c]", "keys"),
            ("SCRAM-SHA-256=[name=a,name=hunter2]", "twice"),
            ("SCRAM-SHA-256=[name=a,iterations=hunter2]", "from 4096"),
            ("SCRAM-SHA-256=[name=a,iterations=16385]", "to 16384"),
            ("SCRAM-SHA-256=[name=a,salt=hunter2]", "base64"),
            ("SCRAM-SHA-256=[name=a,salt=AA==,saltedpassword=AA==]", "32"),
        ] {
            let error = format!("{:#}", parse_all(&[text.to_owned().into()]).unwrap_err());
            assert!(error.contains(cause), "{text}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
