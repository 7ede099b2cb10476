//! Finds krb5.conf, which Java and the library name in different ways.

use std::path::Path;

use super::krb5::Krb5;
use super::library::Library;
use crate::jaas::{JavaOptions, KRB5_PROPERTY, VARIABLE};
use crate::security::{files, machine};

/// The library's variable: a list of files and directories, separated by colons.
const LIBRARY_VARIABLE: &str = "KRB5_CONFIG";

const DEFAULT_PATH: &str = "/etc/krb5.conf";

/// With these properties Java needs no file. The library has no equivalent.
const UNSUPPORTED_PROPERTIES: [&str; 2] = ["java.security.krb5.realm", "java.security.krb5.kdc"];

const FILE_SIZE_MAX: usize = 16 << 20;

fn java_options() -> JavaOptions {
    machine::with_host(false, |host| JavaOptions::of(host.variables))
}

/// Passes the krb5.conf that `KAFKA_OPTS` names on to the Kerberos library.
///
/// # Safety
/// It sets an environment variable, so the process must not have started a thread.
pub unsafe fn export_krb5_config() {
    if let Some(path) = java_options().path(KRB5_PROPERTY) {
        // SAFETY: the caller guarantees that no other thread reads the environment.
        unsafe { std::env::set_var(LIBRARY_VARIABLE, path) };
    }
}

/// Loads the library, and checks that it reads the intended krb5.conf.
pub(super) fn open() -> Result<(&'static Library, Krb5), String> {
    let named = std::env::var(LIBRARY_VARIABLE).ok();
    check_names(&java_options(), named.as_deref())?;
    let library = Library::get()?;
    let krb5 = Krb5::new(library).map_err(|error| {
        let name = named.as_deref().unwrap_or(DEFAULT_PATH);
        format!("cannot load {name}: {error}; correct it, and the files that it includes")
    })?;
    Ok((library, krb5))
}

/// `named` is the value of the library's variable.
pub(super) fn check_names(java: &JavaOptions, named: Option<&str>) -> Result<(), String> {
    let mut unsupported = UNSUPPORTED_PROPERTIES.into_iter();
    if let Some(property) = unsupported.find(|it| java.path(it).is_some()) {
        return Err(format!(
            "{property} in {VARIABLE} is not supported; set the realm and its KDC in krb5.conf"
        ));
    }
    if let Some(path) = java.path(KRB5_PROPERTY).filter(|it| Some(*it) != named) {
        return Err(format!(
            "this program does not apply {KRB5_PROPERTY} in {VARIABLE}; set \
             {LIBRARY_VARIABLE}={path}"
        ));
    }
    // The library skips a file that it cannot open. The default one is optional.
    let path = Path::new(named.unwrap_or(DEFAULT_PATH));
    if named.is_some_and(|it| it.contains(':')) || files::is_special(path) {
        return Ok(());
    }
    match files::read(path, FILE_SIZE_MAX) {
        Ok(text) => check_text(&text).map_err(|reason| format!("{}: {reason}", path.display())),
        Err(_) if named.is_none() => Ok(()),
        Err(error) => Err(format!("krb5.conf: {error}")),
    }
}

/// Rejects a file whose first section the library would skip, because it ignores everything before
/// a line that starts with `[`.
pub(super) fn check_text(text: &[u8]) -> Result<(), &'static str> {
    if text.contains(&0) {
        return Err("it is not UTF-8; save it in that encoding");
    }
    let text = String::from_utf8_lossy(text);
    let is_skipped = |c: char| c == '\u{feff}' || c.is_whitespace();
    let mut lines = text.split(['\n', '\r']);
    match lines.find(|line| line.trim_start_matches(is_skipped).starts_with('[')) {
        Some(line) if !line.starts_with('[') => {
            Err("remove the indentation or the byte order mark before its first section")
        }
        Some(_) if !text.contains('\n') => Err("end its lines with line feeds"),
        _ => Ok(()),
    }
}
