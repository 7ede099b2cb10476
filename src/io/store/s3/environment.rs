//! Credentials and defaults from AWS's environment variables and shared files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use ringlog_config::{StoreSettings, decode_properties};
use rusty_s3::Credentials;

use super::errors::rejected;
use super::roles::Role;
use crate::store::StoreError;

/// The largest shared file or CA bundle.
const FILE_SIZE_MAX: u64 = 4 << 20;

const KEY_ID_SETTING: &str = "remote.log.storage.s3.access.key.id";
const SECRET_SETTING: &str = "remote.log.storage.s3.secret.access.key";

/// Profile keys that select an unsupported source, except for `role_arn` with a web identity.
const ROLE_KEYS: [&str; 3] = ["role_arn", "sso_session", "sso_start_url"];

/// A copy of the process's environment variables.
#[derive(Clone, Default)]
pub(in crate::store) struct Environment(pub(super) BTreeMap<String, String>);

/// Where credentials come from.
pub(super) enum Source {
    Keys(Credentials),
    Role(Role),
}

/// The selected profile of the shared files.
pub(super) struct Profile {
    name: String,
    /// By section and key. A nested key is `parent.key`.
    values: BTreeMap<(String, String), String>,
    /// Each file's path, with the reason if it was not read.
    files: Vec<String>,
}

impl Environment {
    pub(in crate::store) fn of_process() -> Environment {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Environment(variables.collect())
    }

    /// Returns the first of these variables that is not blank.
    pub(super) fn first(&self, names: &[&str]) -> Option<&str> {
        let values = names.iter().filter_map(|&name| self.0.get(name));
        values.map(|it| it.trim()).find(|it| !it.is_empty())
    }

    /// Reads the shared files on every call that needs them, so rotation needs no restart.
    pub(super) fn credentials(&self, settings: &StoreSettings) -> Result<Source, StoreError> {
        let key_id = settings.access_key_id.as_deref();
        let secret = settings.secret_access_key.as_deref();
        if let Some(found) = pair([KEY_ID_SETTING, SECRET_SETTING], [key_id, secret], None)? {
            return Ok(Source::Keys(found));
        }
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let token = self.first(&["AWS_SESSION_TOKEN"]);
        if let Some(found) = pair(names, names.map(|name| self.first(&[name])), token)? {
            return Ok(Source::Keys(found));
        }
        let profile = self.profile()?;
        if let Some(found) = profile.credentials()? {
            return Ok(Source::Keys(found));
        }
        let role = Role::select(settings, self, &profile)?;
        role.map(Source::Role)
            .ok_or_else(|| profile.no_credentials())
    }

    pub(super) fn profile(&self) -> Result<Profile, StoreError> {
        let name = self.first(&["AWS_PROFILE"]).unwrap_or("default");
        let mut profile = Profile {
            name: name.to_owned(),
            values: BTreeMap::new(),
            files: Vec::new(),
        };
        // The later file overrides the earlier one.
        for (variable, default) in [
            ("AWS_CONFIG_FILE", "~/.aws/config"),
            ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
        ] {
            let chosen = self.first(&[variable]);
            let Some(path) = self.expand(chosen.unwrap_or(default)) else {
                continue;
            };
            let text = read_file(&path)
                .and_then(|bytes| decode_properties(&bytes).map_err(io::Error::other));
            let path = path.display();
            match text {
                Ok(text) => {
                    profile.parse(&text);
                    profile.files.push(path.to_string());
                }
                Err(error) if chosen.is_some() && error.kind() != ErrorKind::NotFound => {
                    return Err(rejected(format!("cannot read {variable} {path}: {error}")));
                }
                // A service's home directory is often missing or hidden.
                Err(error) => profile.files.push(format!("{path} ({})", error.kind())),
            }
        }
        Ok(profile)
    }

    /// Replaces a leading `~/`. Returns `None` if that needs a home directory and there is none.
    pub(super) fn expand(&self, path: &str) -> Option<PathBuf> {
        match path.strip_prefix("~/") {
            Some(below) => Some(Path::new(self.first(&["HOME"])?).join(below)),
            None => Some(path.into()),
        }
    }
}

impl Profile {
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.value(&self.name, key)
    }

    pub(super) fn endpoint(&self) -> Option<&str> {
        let services = self.get("services").map(|name| format!("services {name}"));
        let for_s3 = services.and_then(|section| self.value(&section, "s3.endpoint_url"));
        for_s3.or(self.get("endpoint_url"))
    }

    fn value(&self, section: &str, key: &str) -> Option<&str> {
        let value = self.values.get(&(section.to_owned(), key.to_owned()));
        value.map(String::as_str)
    }

    fn credentials(&self) -> Result<Option<Credentials>, StoreError> {
        if self
            .get("role_arn")
            .and(self.get("web_identity_token_file"))
            .is_some()
        {
            return Ok(None);
        }
        let name = &self.name;
        let unsupported = |key| {
            rejected(format!(
                "the AWS profile {name:?} uses {key}, which is not supported; write an access key \
                 to the shared credentials file, which is read again for every request"
            ))
        };
        if let Some(key) = ROLE_KEYS.into_iter().find(|key| self.get(key).is_some()) {
            return Err(unsupported(key));
        }
        let keys = ["aws_access_key_id", "aws_secret_access_key"];
        let token = self.get("aws_session_token");
        if let Some(found) = pair(keys, keys.map(|key| self.get(key)), token)? {
            return Ok(Some(found));
        }
        if self.get("credential_process").is_some() {
            return Err(unsupported("credential_process"));
        }
        Ok(None)
    }

    fn no_credentials(&self) -> StoreError {
        let name = &self.name;
        let files = if self.files.is_empty() {
            "AWS_SHARED_CREDENTIALS_FILE".to_owned()
        } else {
            self.files.join(" or ")
        };
        rejected(format!(
            "there are no S3 credentials; set {KEY_ID_SETTING} and {SECRET_SETTING}, or \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or an access key for the profile \
             {name:?} in {files}. On EC2, set remote.log.storage.s3.instance.role.enable=true"
        ))
    }

    /// Adds the values of an INI file. Both `[NAME]` and `[profile NAME]` start a profile.
    fn parse(&mut self, text: &str) {
        let mut section = String::new();
        // The last key without a value, and its indentation. Deeper lines belong to it.
        let mut parent: Option<(String, usize)> = None;
        for line in text.split(['\n', '\r']) {
            let indentation = line.len() - line.trim_start().len();
            let line = without_comment(line).trim();
            if let Some(header) = line.strip_prefix('[') {
                let header = header.split(']').next().unwrap_or_default();
                let mut words: Vec<_> = header.split_whitespace().collect();
                if words.len() > 1 && words[0] == "profile" {
                    words.remove(0);
                }
                (section, parent) = (unquote(&words.join(" ")).to_owned(), None);
            } else if let Some((key, value)) = line.split_once('=') {
                let (mut key, value) = (key.trim().to_lowercase(), unquote(value.trim()));
                match &parent {
                    Some((name, outer)) if indentation > *outer => key = format!("{name}.{key}"),
                    _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
                }
                if !value.is_empty() {
                    self.values.insert((section.clone(), key), value.to_owned());
                }
            }
        }
    }
}

/// A comment starts a line or follows white space; elsewhere `#` and `;` are part of a value.
fn without_comment(line: &str) -> &str {
    let starts_comment = |&at: &usize| at == 0 || line[..at].ends_with(char::is_whitespace);
    let mut marks = line.match_indices(['#', ';']).map(|(at, _)| at);
    &line[..marks.find(starts_comment).unwrap_or(line.len())]
}

fn unquote(text: &str) -> &str {
    let inside = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or(inside('\'')).unwrap_or(text)
}

/// Combines a key ID and its secret. Half a pair is an error, so that no other identity is used.
fn pair(
    names: [&str; 2],
    values: [Option<&str>; 2],
    token: Option<&str>,
) -> Result<Option<Credentials>, StoreError> {
    let half = |set, unset| Err(rejected(format!("{set} is set without {unset}; set both")));
    match (values, token) {
        ([Some(id), Some(secret)], None) => Ok(Some(Credentials::new(id, secret))),
        ([Some(id), Some(secret)], Some(token)) => {
            Ok(Some(Credentials::new_with_token(id, secret, token)))
        }
        ([Some(_), None], _) => half(names[0], names[1]),
        ([None, Some(_)], _) => half(names[1], names[0]),
        ([None, None], _) => Ok(None),
    }
}

pub(super) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_SIZE_MAX + 1);
    if file.read_to_end(&mut bytes)? as u64 > FILE_SIZE_MAX {
        let cause = format!("the file is larger than {FILE_SIZE_MAX} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
    }
    Ok(bytes)
}
