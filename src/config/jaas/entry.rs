//! One login module entry: `<login module> <control flag> (<option>=<value>)*;`.

use std::collections::BTreeMap;

use super::tokens::{Token, Tokens};

pub const KEY: &str = "sasl.jaas.config";

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

pub(crate) type Options = BTreeMap<String, String>;

/// The login modules of Kafka that Ringlog has built in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginModule {
    Plain,
    Scram,
    OAuthBearer,
    Kerberos,
}

impl LoginModule {
    const ALL: [LoginModule; 4] = [Self::Plain, Self::Scram, Self::OAuthBearer, Self::Kerberos];

    pub const fn class(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
            Self::Kerberos => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }

    /// Returns the module of a supported SASL mechanism, whose name may be in any case.
    pub fn of_mechanism(name: &str) -> Option<LoginModule> {
        match name.to_ascii_uppercase().as_str() {
            "PLAIN" => Some(Self::Plain),
            "SCRAM-SHA-256" | "SCRAM-SHA-512" => Some(Self::Scram),
            "OAUTHBEARER" => Some(Self::OAuthBearer),
            "GSSAPI" => Some(Self::Kerberos),
            _ => None,
        }
    }

    /// Returns the value of `sasl.jaas.config` that has these options.
    pub fn entry(self, options: &Options) -> String {
        let quoted = |text: &str| {
            let text = text.replace('\\', r"\\").replace('"', "\\\"");
            format!("\"{}\"", text.replace('\n', r"\n").replace('\r', r"\r"))
        };
        let options = options.iter();
        let options = options.map(|(name, value)| format!(" {}={}", quoted(name), quoted(value)));
        format!("{} required{};", self.class(), options.collect::<String>())
    }
}

#[derive(Clone)]
pub(super) struct Entry {
    class: String,
    /// The last value of an option wins.
    pub(super) options: Options,
    pub(super) line: usize,
}

impl Entry {
    /// Reads the part of an entry after the module's class, including the final `;`.
    pub(super) fn read(class: String, tokens: &mut Tokens<'_>) -> Result<Entry, String> {
        let mut entry = Entry {
            class,
            options: Options::new(),
            line: tokens.line,
        };
        match tokens.next()? {
            Some(Token::Text(flag)) if CONTROL_FLAGS.contains(&&*flag.to_ascii_lowercase()) => {}
            _ => return Err("expected a control flag such as `required` after the module".into()),
        }
        for number in 1_usize.. {
            let name = match tokens.next()? {
                Some(Token::Symbol(';')) => break,
                None => {
                    return Err(
                        "the entry does not end with `;`; in a properties file, end each \
                                of its lines except the last with a backslash"
                            .into(),
                    );
                }
                Some(Token::Symbol('}')) => return Err("add `;` after the last option".into()),
                Some(name) => name,
            };
            let (Token::Text(name), Some(Token::Symbol('=')), Some(Token::Text(value))) =
                (name, tokens.next()?, tokens.next()?)
            else {
                return Err(format!("option {number} is not of the form name=\"value\""));
            };
            entry.options.insert(name, value);
        }
        Ok(entry)
    }

    pub(super) fn is_kerberos(&self) -> bool {
        self.class.ends_with("Krb5LoginModule")
    }

    pub(super) fn module(&self) -> Result<LoginModule, String> {
        // Shaded copies of kafka-clients add a prefix to the package.
        let mut modules = LoginModule::ALL.into_iter();
        let found = modules.find(|module| self.class.ends_with(module.class()));
        found.ok_or_else(|| {
            let [plain, scram, oauth, kerberos] = LoginModule::ALL.map(LoginModule::class);
            format!(
                "the login module is not supported; use {plain}, {scram}, {oauth} or {kerberos}"
            )
        })
    }
}

/// Parses the value of `sasl.jaas.config`, which has exactly one entry.
pub fn parse(text: &str) -> Result<Options, String> {
    let mut tokens = Tokens::new(text, "=;");
    let Some(Token::Text(class)) = tokens.next()? else {
        let example = LoginModule::Plain.class();
        return Err(format!("expected a login module such as {example}"));
    };
    let entry = Entry::read(class, &mut tokens)?;
    entry.module()?;
    if tokens.next()?.is_some() {
        return Err("text follows the `;`; specify exactly one login module".into());
    }
    Ok(entry.options)
}
