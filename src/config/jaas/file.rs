//! JAAS files: `<name> { <entry>* };`, repeated.

use std::collections::BTreeMap;
use std::path::Path;

use super::entry::{Entry, LoginModule, Options};
use super::java_options::JavaOptions;
use super::tokens::{Token, Tokens};
use crate::error::printable;
use crate::{Host, decode_properties};

/// The maximum size of a JAAS file, and of a section's values after expansion, in bytes.
const SIZE_MAX: usize = 4 << 20;

const SERVER: &str = "KafkaServer";
const CLIENT: &str = "KafkaClient";

/// The sections of a file. Those of other programs, such as ZooKeeper's `Client`, need only have
/// valid syntax.
pub struct JaasFile {
    /// The path, for messages.
    pub name: String,
    sections: BTreeMap<String, Vec<Entry>>,
    java_options: JavaOptions,
}

/// The supported modules of one section, in order.
pub struct Section {
    /// The section and its file, for messages.
    pub name: String,
    modules: Vec<(LoginModule, Options)>,
}

impl JaasFile {
    /// Reads the file that `KAFKA_OPTS` names, if it names one.
    pub fn from_java_options(host: Host<'_>) -> Result<Option<JaasFile>, String> {
        let path = JavaOptions::of(host.variables).jaas_path()?;
        path.map(|path| JaasFile::read(host, &path)).transpose()
    }

    pub fn read(host: Host<'_>, path: &Path) -> Result<JaasFile, String> {
        let name = printable(&path.display().to_string());
        let bytes = (host.read_file)(path).map_err(|cause| {
            format!("cannot read the JAAS file {name}: {cause}; check the path and its permissions")
        })?;
        JaasFile::parse(name, &bytes, JavaOptions::of(host.variables))
    }

    pub fn parse(
        name: String,
        bytes: &[u8],
        java_options: JavaOptions,
    ) -> Result<JaasFile, String> {
        if bytes.len() > SIZE_MAX {
            return Err(format!("{name}: a JAAS file has at most {SIZE_MAX} bytes"));
        }
        let text = decode_properties(bytes).map_err(|reason| format!("{name}: {reason}"))?;
        let mut tokens = Tokens::new(&text, "=;{}");
        let sections = read_sections(&mut tokens);
        Ok(JaasFile {
            sections: sections.map_err(|reason| format!("{name}:{}: {reason}", tokens.line))?,
            name,
            java_options,
        })
    }

    /// Returns `<listener>.KafkaServer`, or else `KafkaServer`, for a mechanism with this module.
    pub(crate) fn server_section(
        &self,
        listener: &str,
        wanted: LoginModule,
    ) -> Result<Option<Section>, String> {
        let own = format!("{}.{SERVER}", listener.to_ascii_lowercase());
        match self.section(&own, wanted)? {
            None => self.section(SERVER, wanted),
            found => Ok(found),
        }
    }

    pub fn client_section(&self, wanted: LoginModule) -> Result<Option<Section>, String> {
        self.section(CLIENT, wanted)
    }

    /// Returns the sections that look like a listener's, but that Kafka never reads because the
    /// listener's name is not in lowercase.
    pub(crate) fn misspelled_sections(&self) -> impl Iterator<Item = String> {
        let names = self.sections.keys().filter(|name| {
            let listener = name.strip_suffix(SERVER).unwrap_or_default();
            listener.ends_with('.') && listener.bytes().any(|it| it.is_ascii_uppercase())
        });
        names.map(|name| printable(name))
    }

    /// As in Java, an empty section counts as missing.
    fn section(&self, name: &str, wanted: LoginModule) -> Result<Option<Section>, String> {
        let Some(entries) = self.sections.get(name).filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let (mut modules, mut size) = (Vec::new(), 0);
        for entry in entries {
            // Only GSSAPI reads this module, whose values may name unset system properties.
            if entry.is_kerberos() && wanted != LoginModule::Kerberos {
                continue;
            }
            let located = |reason: String| format!("{}:{}: {reason}", self.name, entry.line);
            let mut options = entry.options.clone();
            for value in options.values_mut() {
                *value = self.java_options.expand(value).map_err(located)?;
                size += value.len();
                if size > SIZE_MAX {
                    return Err(located(format!("the values exceed {SIZE_MAX} bytes")));
                }
            }
            modules.push((entry.module().map_err(located)?, options));
        }
        let name = format!("{name} in {}", self.name);
        Ok(Some(Section { name, modules }))
    }
}

fn read_sections(tokens: &mut Tokens<'_>) -> Result<BTreeMap<String, Vec<Entry>>, String> {
    let mut sections = BTreeMap::new();
    while let Some(first) = tokens.next()? {
        if matches!(&first, Token::Text(word) if word.starts_with('#')) {
            return Err("start a comment with `//`, not `#`".to_owned());
        }
        let (Token::Text(name), Some(Token::Symbol('{'))) = (first, tokens.next()?) else {
            return Err(format!("expected a section such as `{SERVER} {{`"));
        };
        let mut entries = Vec::new();
        loop {
            match tokens.next()? {
                Some(Token::Symbol('}')) => break,
                Some(Token::Text(class)) => entries.push(Entry::read(class, tokens)?),
                _ => return Err("expected a login module, or `};`".to_owned()),
            }
        }
        if tokens.next()? != Some(Token::Symbol(';')) {
            return Err("add `;` after the `}` that ends a section".to_owned());
        }
        if sections.insert(name, entries).is_some() {
            return Err("an earlier section has the same name; merge them".to_owned());
        }
    }
    Ok(sections)
}

impl Section {
    /// Returns the options that Kafka reads for a mechanism with this module. The first value of an
    /// option wins. Kafka takes the login from any one module, whatever its mechanism, so another
    /// module supplies it if this one has none.
    pub fn options(&self, wanted: LoginModule) -> Options {
        let has_password = |module| matches!(module, LoginModule::Plain | LoginModule::Scram);
        let mut merged = Options::new();
        let mut modules: Vec<_> = self.modules.iter().rev().collect();
        modules.sort_by_key(|(module, _)| *module == wanted);
        for (module, options) in modules {
            let shares_login = has_password(*module) && has_password(wanted);
            let options = options.clone().into_iter().filter(|(name, _)| {
                *module == wanted || (shares_login && ["username", "password"].contains(&&**name))
            });
            merged.extend(options);
        }
        merged
    }

    /// Returns the equivalent value of `sasl.jaas.config`.
    pub fn entry(&self, module: LoginModule) -> String {
        module.entry(&self.options(module))
    }
}
