//! Splits a database URL and rebuilds it for sqlx.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use url::Url;

use super::parameters::{Meaning, meaning};
use super::tls::{Mode, TlsParameters};
use crate::store::connection::Dialect;

pub(super) const URL_SIZE_MAX: usize = 8192;

/// A shorter name after a password is not shown, because it is probably the password's end.
const SHOWN_NAME_SIZE_MIN: usize = 5;

const ENCODING_ADVICE: &str = "percent-encode special characters in the password";

/// A checked database URL. It has no `Debug` output, because it can hold a password.
pub(crate) struct Location {
    pub(in crate::store) dialect: Dialect,
    /// The path of an SQLite file, or a server's URL for sqlx.
    pub(in crate::store) target: String,
    /// Names the database without its credentials.
    pub(in crate::store) description: String,
    pub(super) warnings: Vec<String>,
}

impl Location {
    /// Parses a URL and logs its warnings.
    pub(crate) fn load(text: &str) -> Result<Location> {
        let location = Location::parse(text).context("invalid database URL")?;
        for warning in &location.warnings {
            tracing::warn!("{}: {warning}", location.description);
        }
        Ok(location)
    }

    pub(super) fn parse(text: &str) -> Result<Location> {
        ensure!(
            text.len() <= URL_SIZE_MAX,
            "it is longer than {URL_SIZE_MAX} bytes"
        );
        let text = text.trim();
        let jdbc = (text.split_once(':')).filter(|it| it.0.eq_ignore_ascii_case("jdbc"));
        let (scheme, rest) = (jdbc.map_or(text, |it| it.1).split_once(':')).unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "sqlite" => file(rest),
            "mysql" => server(Dialect::MySql, "mysql", rest),
            "mariadb" => server(Dialect::MySql, "mariadb", rest),
            "postgres" | "postgresql" => server(Dialect::Postgres, "postgres", rest),
            _ => bail!(
                "it must start with sqlite:, mysql://, mariadb:// or postgres://, optionally \
                 after jdbc:"
            ),
        }
    }
}

fn file(text: &str) -> Result<Location> {
    let text = text.strip_prefix("//").unwrap_or(text);
    // The name of an existing file is taken literally, even if it looks like a URI.
    let is_literal = Path::new(text).is_file();
    let split = (text.split_once('?')).filter(|it| it.1.contains('=') && !is_literal);
    let (path, query) = split.unwrap_or((text, ""));
    let warnings = Parameters::parse(Dialect::Sqlite, query)?.warnings();
    let path = match path.strip_prefix("file:").filter(|_| !is_literal) {
        Some(path) => decode(path.strip_prefix("//").unwrap_or(path))?,
        None => path.to_owned(),
    };
    ensure!(
        !path.is_empty() && path != ":memory:" && !path.starts_with(":resource:"),
        "an SQLite URL must name a file, as in sqlite:ringlog-monitor.db"
    );
    Ok(Location {
        dialect: Dialect::Sqlite,
        description: format!("database {path}"),
        target: path,
        warnings,
    })
}

fn server(dialect: Dialect, scheme: &str, rest: &str) -> Result<Location> {
    let mut url = parse_server_url(scheme, rest)?;
    let mut parameters = Parameters::parse(dialect, url.query().unwrap_or_default())?;
    let (host, port) = (url.host_str().unwrap_or_default(), url.port());
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let description = format!("database {scheme}://{host}{port}{}", url.path());
    if !url.username().is_empty() {
        set_once(&mut parameters.user, "user", decode(url.username())?)?;
    }
    if let Some(password) = url.password() {
        set_once(&mut parameters.password, "password", decode(password)?)?;
    }
    let mut warnings = parameters.warnings();
    if let Some(mode) = parameters.tls_mode(scheme, &mut warnings)? {
        parameters.add("sslmode", mode.name(dialect));
    }
    if dialect == Dialect::Postgres {
        // A URL without a host cannot hold credentials before it.
        for (name, value) in [
            ("user", parameters.user.take()),
            ("password", parameters.password.take()),
        ] {
            if let Some(value) = value {
                parameters.add(name, &value);
            }
        }
    } else if parameters.user.as_deref().is_none_or(str::is_empty) {
        warnings.push("the URL names no user, so the monitor logs in as root".to_owned());
    }
    if dialect == Dialect::MySql && url.host_str().is_none_or(str::is_empty) {
        url.set_host(Some("localhost"))?;
    }
    let encode = |text: String| utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string();
    // These fail only without a host, and there is then nothing to set or remove.
    _ = url.set_username(&parameters.user.map(encode).unwrap_or_default());
    _ = url.set_password(parameters.password.map(encode).as_deref());
    url.set_query(None);
    if !parameters.native.is_empty() {
        url.query_pairs_mut().extend_pairs(&parameters.native);
    }
    Ok(Location {
        dialect,
        target: url.into(),
        description,
        warnings,
    })
}

fn parse_server_url(scheme: &str, rest: &str) -> Result<Url> {
    let form = format!("{scheme}://USER:PASSWORD@HOST:PORT/DATABASE, with one host");
    let invalid = || format!("it must be like {form}; {ENCODING_ADVICE}");
    let url = Url::parse(&format!("{}:{rest}", scheme.replace("mariadb", "mysql")));
    let url = url.ok().filter(|url| {
        let has_one_host = !url
            .host_str()
            .unwrap_or_default()
            .contains([',', '=', '(', ';', '&']);
        // A fragment would hide parameters, and such a path holds the rest of a password.
        rest.starts_with("//")
            && has_one_host
            && url.fragment().is_none()
            && !url.path().contains(['@', ';', '=', '&'])
            && !rest.contains(char::is_control)
    });
    let url = url.with_context(invalid)?;
    ensure!(
        url.path().len() > 1,
        "it must name a database, as in {form}"
    );
    Ok(url)
}

#[derive(Default)]
struct Parameters {
    user: Option<String>,
    password: Option<String>,
    tls: TlsParameters,
    /// By sqlx's names.
    native: Vec<(String, String)>,
    /// The names of those without effect.
    unused: Vec<String>,
}

impl Parameters {
    fn parse(dialect: Dialect, query: &str) -> Result<Parameters> {
        let mut parameters = Parameters::default();
        for (position, pair) in (1..).zip(query.split('&').filter(|it| !it.is_empty())) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let (name, value) = (decode(name)?, decode(&value.replace('+', " "))?);
            let name = name.trim();
            let is_option = name.starts_with("options[") && name.ends_with(']');
            match meaning(dialect, name) {
                Some(meaning) => parameters.apply(meaning, name, value)?,
                None if is_option && dialect == Dialect::Postgres => parameters.add(name, &value),
                None if pair.contains('=') && parameters.may_show(name) => {
                    bail!("unknown parameter `{name}`; correct or remove it")
                }
                None => bail!(
                    "parameter {position} is unknown (not shown: it may be part of a password); \
                     {ENCODING_ADVICE}"
                ),
            }
        }
        Ok(parameters)
    }

    fn may_show(&self, name: &str) -> bool {
        let is_word = |c: char| c.is_ascii_alphabetic() || "._-".contains(c);
        let lowercase = name.to_ascii_lowercase();
        if lowercase.starts_with("password") {
            // The `=` before the password is missing.
            false
        } else if self.password.is_some() || lowercase.contains("pas") {
            name.len() >= SHOWN_NAME_SIZE_MIN && name.chars().all(is_word)
        } else {
            name.chars().all(|c| is_word(c) || c.is_ascii_digit())
        }
    }

    fn apply(&mut self, meaning: Meaning, name: &str, value: String) -> Result<()> {
        match meaning {
            Meaning::User => {
                // The server's error would quote the whole value.
                ensure!(
                    !value.to_ascii_lowercase().contains("password="),
                    "separate parameters with &"
                );
                set_once(&mut self.user, name, value)?;
            }
            Meaning::Password => set_once(&mut self.password, name, value)?,
            Meaning::Tls(setting) => self.tls.set(setting, name, &value)?,
            Meaning::Native(native) => self.add(native, &value),
            Meaning::NoEffect => self.unused.push(name.to_owned()),
            Meaning::Only(values) => ensure!(
                values.contains(&value.to_ascii_lowercase().as_str()),
                "parameter `{name}` is supported only as {}",
                values.join(" or ")
            ),
            Meaning::Unsupported(remedy) => bail!("parameter `{name}` is not supported; {remedy}"),
        }
        Ok(())
    }

    fn add(&mut self, name: &str, value: &str) {
        self.native.push((name.to_owned(), value.to_owned()));
    }

    /// A CA turns verification on where the `mysql` client and libpq do so.
    fn tls_mode(&self, scheme: &str, warnings: &mut Vec<String>) -> Result<Option<Mode>> {
        let mode = self.tls.mode(scheme != "mysql")?;
        if !self.native.iter().any(|it| it.0 == "ssl-ca") || mode >= Some(Mode::VerifyCa) {
            return Ok(mode);
        }
        if let ("postgres", Some(Mode::Required)) | ("mysql" | "mariadb", None) = (scheme, mode) {
            return Ok(Some(Mode::VerifyCa));
        }
        warnings.push("the CA is used only with sslmode=verify-ca or verify-full".to_owned());
        Ok(mode)
    }

    fn warnings(&self) -> Vec<String> {
        let names = Some(self.unused.join(", ")).filter(|it| !it.is_empty());
        Vec::from_iter(names.map(|names| format!("these parameters have no effect: {names}")))
    }
}

fn set_once(slot: &mut Option<String>, name: &str, value: String) -> Result<()> {
    ensure!(
        *slot.get_or_insert(value.clone()) == value,
        "`{name}` is given twice with different values"
    );
    Ok(())
}

fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok();
    Ok((decoded.context("a percent-encoded value is not UTF-8; write % as %25")?).into_owned())
}
