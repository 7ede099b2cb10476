//! Where the object store is, and how to reach it.
//!
//! **Invariant:** no message repeats a rejected URL or endpoint, which may contain credentials.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use ureq::http::Uri;

use super::super::broker::BrokerConfig;
use super::super::error::{ConfigError, ConfigErrors, printable};
use super::super::settings::{Setting, Settings};
use super::super::value::Value;

pub const STORE_URL: &str = "remote.log.storage.url";
const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
const ENDPOINT: &str = "remote.log.storage.s3.endpoint";
const REGION: &str = "remote.log.storage.s3.region";
const PATH_STYLE: &str = "remote.log.storage.s3.path.style.access";
const ACCESS_KEY_ID: &str = "remote.log.storage.s3.access.key.id";
const SECRET_ACCESS_KEY: &str = "remote.log.storage.s3.secret.access.key";
const ENCRYPTION: &str = "remote.log.storage.s3.sse.type";
const KMS_KEY_ID: &str = "remote.log.storage.s3.sse.kms.key.id";
const STORAGE_CLASS: &str = "remote.log.storage.s3.storage.class";
const READER_THREADS: &str = "remote.log.reader.threads";
pub(super) const COPIER_THREADS: &str = "remote.log.manager.copier.thread.pool.size";
const METADATA_THREADS: &str = "remote.log.manager.expiration.thread.pool.size";

/// Dynamic keys of Kafka's whose pools are sized only from the static settings.
pub(crate) const POOL_SIZE_KEYS: [&str; 3] = [READER_THREADS, COPIER_THREADS, METADATA_THREADS];

/// The number of threads in one pool, at most.
const THREAD_COUNT_MAX: usize = 256;

/// S3 limits a key to 1024 bytes, and the layout under the prefix needs up to 400.
const PREFIX_SIZE_MAX: usize = 512;

const URL_ADVICE: &str = "write s3://BUCKET/PREFIX or file:///DIRECTORY";
const HAS_CREDENTIALS: &str = "it must not contain credentials, a query or a fragment; credentials \
    belong in `remote.log.storage.s3.access.key.id` and `remote.log.storage.s3.secret.access.key`";

/// The value of `remote.log.storage.url`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreLocation {
    S3 {
        bucket: String,
        /// Has no leading or trailing slash, and may be empty.
        prefix: String,
    },
    Directory(PathBuf),
}

/// Plain data, read once at startup.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreSettings {
    pub location: StoreLocation,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// `None`: path style is used only with an endpoint.
    pub path_style: Option<bool>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub uses_instance_role: bool,
    pub encryption: Option<String>,
    pub kms_key_id: Option<String>,
    pub storage_class: Option<String>,
    pub sends_checksum: bool,
    /// How long an attempt may make no progress.
    pub request_timeout: Duration,
    pub reader_threads: usize,
    pub copier_threads: usize,
    pub metadata_threads: usize,
}

impl fmt::Debug for StoreSettings {
    /// Omits the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSettings")
            .field("location", &self.location)
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

impl BrokerConfig {
    /// Returns `None` unless tiered storage is enabled.
    #[doc(hidden)]
    pub fn store_settings(&self) -> Option<StoreSettings> {
        StoreSettings::of(&self.settings).filter(|_| has_store(&self.settings))
    }
}

/// Returns whether the node has tiered storage enabled.
pub(super) fn has_store(broker: &Settings) -> bool {
    broker.boolean(SYSTEM_ENABLE)
}

impl StoreSettings {
    /// Reads the store that the settings name, whether or not tiered storage is enabled.
    pub fn of(broker: &Settings) -> Option<StoreSettings> {
        let text = |name| broker.text_if_set(name).map(str::to_owned);
        let secret = |name| match broker.value(name) {
            Some(Value::Password(secret)) => Some(secret.expose().to_owned()),
            _ => None,
        };
        let timeout_ms = broker.number("remote.log.storage.request.timeout.ms");
        Some(StoreSettings {
            location: broker.text_if_set(STORE_URL)?.parse().ok()?,
            endpoint: text(ENDPOINT),
            region: text(REGION),
            path_style: broker.value(PATH_STYLE).map(|_| broker.boolean(PATH_STYLE)),
            access_key_id: secret(ACCESS_KEY_ID),
            secret_access_key: secret(SECRET_ACCESS_KEY),
            ca_file: text("remote.log.storage.s3.ca.location").map(PathBuf::from),
            uses_instance_role: broker.boolean("remote.log.storage.s3.instance.role.enable"),
            encryption: text(ENCRYPTION),
            kms_key_id: text(KMS_KEY_ID),
            storage_class: text(STORAGE_CLASS),
            sends_checksum: broker.boolean("remote.log.storage.s3.checksum.enable"),
            request_timeout: Duration::from_millis(timeout_ms.unsigned_abs()),
            reader_threads: thread_count(broker, READER_THREADS),
            copier_threads: thread_count(broker, COPIER_THREADS),
            metadata_threads: thread_count(broker, METADATA_THREADS),
        })
    }
}

pub(super) fn thread_count(broker: &Settings, name: &str) -> usize {
    usize::try_from(broker.number(name)).map_or(1, |count| count.min(THREAD_COUNT_MAX))
}

impl FromStr for StoreLocation {
    /// The reason, which contains no part of the text.
    type Err = &'static str;

    fn from_str(url: &str) -> Result<StoreLocation, &'static str> {
        if url.contains(['?', '#']) {
            return Err(HAS_CREDENTIALS);
        }
        if url.contains(char::is_control) {
            return Err("it contains a control character");
        }
        match url.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => s3_location(rest),
            Some((scheme, path)) if scheme.eq_ignore_ascii_case("file") => {
                if path.is_empty() {
                    Err("it names no directory")
                } else if !path.starts_with(['/', '.']) && path.contains('@') {
                    Err(HAS_CREDENTIALS)
                } else {
                    Ok(StoreLocation::Directory(PathBuf::from(path)))
                }
            }
            _ => Err("it starts with neither s3:// nor file://"),
        }
    }
}

fn s3_location(text: &str) -> Result<StoreLocation, &'static str> {
    if text.contains('@') {
        return Err(HAS_CREDENTIALS);
    }
    let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_bucket = (3..=63).contains(&bucket.len())
        && bucket.starts_with(is_alphanumeric)
        && bucket.ends_with(is_alphanumeric)
        && bucket
            .chars()
            .all(|c| is_alphanumeric(c) || ".-_".contains(c));
    if !is_bucket {
        return Err(
            "a bucket name has 3 to 63 lowercase letters, digits, dots, hyphens and \
                    underscores, and a server's address belongs in \
                    `remote.log.storage.s3.endpoint`",
        );
    }
    let prefix = prefix.trim_end_matches('/');
    if prefix.len() > PREFIX_SIZE_MAX {
        return Err("the prefix is longer than 512 bytes");
    }
    if !prefix.is_empty()
        && prefix
            .split('/')
            .any(|part| ["", ".", ".."].contains(&part))
    {
        return Err("the prefix has a component that is empty, `.` or `..`");
    }
    Ok(StoreLocation::S3 {
        bucket: bucket.to_owned(),
        prefix: prefix.to_owned(),
    })
}

impl fmt::Display for StoreLocation {
    /// Writes the URL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreLocation::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            StoreLocation::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            StoreLocation::Directory(path) => write!(f, "file://{}", path.display()),
        }
    }
}

/// Returns whether `text` is a URL of the store that messages must not repeat.
pub(crate) fn may_hold_credentials(name: &str, text: &str) -> bool {
    [STORE_URL, ENDPOINT].contains(&name) && text.contains(['@', '?'])
}

/// Validates the store's keys. `log_dirs` are those of the node.
pub(crate) fn check_on_load(
    settings: &mut Settings,
    log_dirs: &[PathBuf],
) -> Result<(), ConfigErrors> {
    check_s3_keys(settings)?;
    check_upload_keys(settings)?;
    let invalid_values = settings.take_invalid_store_values();
    let Some(url) = settings.text_if_set(STORE_URL) else {
        for error in invalid_values {
            settings.warn(format!(
                "{error}; ignored, because `{STORE_URL}` is not set"
            ));
        }
        disable_without_url(settings);
        return Ok(());
    };
    if !invalid_values.is_empty() {
        return Err(ConfigErrors(invalid_values));
    }
    let location = url
        .parse()
        .map_err(|reason| hidden(settings, STORE_URL, reason, URL_ADVICE))?;
    if let StoreLocation::Directory(path) = location {
        let path = normalized(&path);
        if log_dirs.iter().any(|it| path.starts_with(normalized(it))) {
            let reason = "the store is inside a log directory".to_owned();
            return Err(settings.mistake(STORE_URL, reason, "use a directory of its own"));
        }
    }
    if !has_store(settings) {
        settings.warn(format!(
            "`{STORE_URL}` has no effect: tiered storage is off until `{SYSTEM_ENABLE}` is true"
        ));
    }
    Ok(())
}

/// Release 0.2.0 ignores the switch, so a file that has it without a URL must still start.
fn disable_without_url(settings: &mut Settings) {
    let Some(enabled) = settings.get(SYSTEM_ENABLE).filter(|_| has_store(settings)) else {
        return;
    };
    let value = Some(Value::Boolean(false));
    settings.put(Setting {
        value,
        ..enabled.clone()
    });
    settings.warn(format!(
        "tiered storage is off although `{SYSTEM_ENABLE}` is true: set `{STORE_URL}` to \
         s3://BUCKET/PREFIX or file:///DIRECTORY. Ringlog cannot load Kafka's storage plugins or \
         read their data"
    ));
}

fn check_s3_keys(settings: &Settings) -> Result<(), ConfigErrors> {
    if let Some(endpoint) = settings.text_if_set(ENDPOINT) {
        let advice = "write https://HOST or http://HOST:PORT";
        check_endpoint(endpoint).map_err(|reason| hidden(settings, ENDPOINT, reason, advice))?;
    }
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if (settings.text_if_set(REGION)).is_some_and(|region| !region.chars().all(is_legal)) {
        let reason = "a region has only letters, digits, hyphens and underscores".to_owned();
        return Err(settings.mistake(REGION, reason, "write, for example, eu-west-1"));
    }
    for (name, other) in [
        (ACCESS_KEY_ID, SECRET_ACCESS_KEY),
        (SECRET_ACCESS_KEY, ACCESS_KEY_ID),
    ] {
        if settings.is_set(name) && !settings.is_set(other) {
            let reason = format!("`{other}` is not set");
            return Err(settings.mistake(name, reason, "set both keys or neither"));
        }
    }
    Ok(())
}

fn check_upload_keys(settings: &Settings) -> Result<(), ConfigErrors> {
    for name in [KMS_KEY_ID, STORAGE_CLASS] {
        let value = settings.text_if_set(name).unwrap_or_default();
        if !value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_:/.".contains(c))
        {
            let reason = "it may have only letters, digits and `-_:/.`".to_owned();
            return Err(settings.mistake(name, reason, "remove quotes and comments"));
        }
    }
    let uses_kms = settings
        .text_if_set(ENCRYPTION)
        .is_some_and(|it| it.starts_with("aws:kms"));
    if settings.text_if_set(KMS_KEY_ID).is_some() && !uses_kms {
        let reason = format!("`{ENCRYPTION}` does not select KMS");
        return Err(settings.mistake(KMS_KEY_ID, reason, "set that key to aws:kms"));
    }
    let class = settings.text_if_set(STORAGE_CLASS).unwrap_or_default();
    if matches!(&*class.to_ascii_uppercase(), "GLACIER" | "DEEP_ARCHIVE") {
        let reason = "consumers could not read archived objects".to_owned();
        return Err(settings.mistake(STORAGE_CLASS, reason, "use GLACIER_IR or STANDARD_IA"));
    }
    Ok(())
}

fn check_endpoint(endpoint: &str) -> Result<(), &'static str> {
    if endpoint.contains(['@', '?', '#']) {
        return Err(HAS_CREDENTIALS);
    }
    let uri: Uri = endpoint.parse().map_err(|_| "it is not a URL")?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("it starts with neither http:// nor https://");
    }
    match uri.authority() {
        Some(it) if it.host().is_empty() => Err("it names no host"),
        Some(it) if it.port_u16().is_some() || it.as_str() == it.host() => Ok(()),
        _ => Err("its port is not a number from 0 to 65535"),
    }
}

/// Builds the error for a key without showing its value. A config provider reference is shown.
fn hidden(settings: &Settings, name: &str, reason: &str, advice: &str) -> ConfigErrors {
    let mut errors = settings.mistake(name, reason.to_owned(), advice);
    for error in &mut errors.0 {
        if let ConfigError::InvalidValue { value, .. } = error {
            *value = printable(settings.provider_reference(name).unwrap_or("[hidden]"));
        }
    }
    errors
}

/// Returns the absolute path without `.` and `..`. Symbolic links are not followed.
fn normalized(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut normalized = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    normalized
}
