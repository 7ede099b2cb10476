//! Opens PKCS#12 stores and encrypted PKCS#8 keys.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;

use super::der::{self, EXPLICIT_0, INTEGER, OCTET_STRING, OID, SEQUENCE};
use super::password::{Password, PasswordError};

/// The encoded version with which every store starts.
pub(super) const VERSION: [u8; 3] = [INTEGER, 1, 3];

/// The contents of two object identifiers.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
const SHROUDED_KEY_BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];

/// Why a store or a key cannot be opened. `key` names the password's setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum Pkcs12Error {
    #[error("cannot open the PKCS#12 store: {0}")]
    StorePassword(PasswordError),
    #[error(
        "cannot read the PKCS#12 store ({0}); export it again with the default options of keytool \
         or OpenSSL"
    )]
    Unreadable(Box<Error>),
    #[error(
        "cannot decrypt an entry of the PKCS#12 store with `{key}`; set `ssl.key.password` to the \
         key's password"
    )]
    KeyStoreEntry { key: String },
    #[error(
        "cannot decrypt an entry of the PKCS#12 store with `{key}`; use a trust store without \
         private keys"
    )]
    TrustStoreEntry { key: String },
    #[error("cannot decrypt the private key: {0}")]
    KeyPassword(PasswordError),
}

/// Opens a store. Keys that `password` does not decrypt are decrypted with `key_password`.
pub(super) fn open(
    bytes: &[u8],
    password: &Password<'_>,
    key_password: Option<&Password<'_>>,
) -> Result<Pkcs12Archive, Pkcs12Error> {
    let error = match decode(bytes, &[password]) {
        Ok(archive) => return Ok(archive),
        Err(Error::MacError(_)) => return Err(Pkcs12Error::StorePassword(password.rejected())),
        Err(error) => error,
    };
    if !is_undecryptable(&error) {
        return Err(Pkcs12Error::Unreadable(Box::new(error)));
    }
    // The library decrypts only after it has verified the store's MAC.
    let opened = key_password.and_then(|other| decode_each_safe(bytes, &[password, other]));
    opened.ok_or_else(|| {
        let key = password.key.clone();
        match key_password {
            Some(_) => Pkcs12Error::KeyStoreEntry { key },
            None => Pkcs12Error::TrustStoreEntry { key },
        }
    })
}

/// Decrypts a PKCS#8 key by wrapping it in a store. The PKCS#12 library limits the key derivation's
/// cost, and it also knows PBE-SHA1-3DES, which Kafka users choose for older Java. Returns `None`
/// if the encryption is not supported.
pub(super) fn decrypt_key(
    key: &[u8],
    password: &Password<'_>,
) -> Result<Option<Vec<u8>>, Pkcs12Error> {
    let store = store_with(&data_with(&typed(SHROUDED_KEY_BAG, key)));
    match decode(&store, &[password]) {
        Ok(archive) => Ok(archive.keys.first().map(|bag| bag.key.as_der().to_vec())),
        Err(error) if is_undecryptable(&error) => {
            Err(Pkcs12Error::KeyPassword(password.rejected()))
        }
        Err(_) => Ok(None),
    }
}

/// Tries every spelling of the passwords. The error is that of the one that got furthest.
fn decode(bytes: &[u8], passwords: &[&Password<'_>]) -> Result<Pkcs12Archive, Error> {
    let mut furthest = None;
    for text in passwords.iter().flat_map(|it| it.spellings()) {
        match Pkcs12Archive::from_pkcs12(bytes, &text) {
            Ok(archive) => return Ok(archive),
            Err(Error::MacError(_)) if furthest.is_some() => {}
            Err(error) => furthest = Some(error),
        }
    }
    Err(furthest.unwrap_or(Error::InvalidData))
}

/// Decodes the parts of a store separately, because the library takes one password for all.
fn decode_each_safe(bytes: &[u8], passwords: &[&Password<'_>]) -> Option<Pkcs12Archive> {
    let content_info = *der::first(bytes)?.children()?.get(1)?;
    let octets = der::first(content_info.children()?.get(1)?.content)?;
    let mut all = Pkcs12Archive::default();
    for safe in der::first(octets.content)?.children()? {
        let archive = decode(&store_with(safe.encoded), passwords).ok()?;
        all.keys.extend(archive.keys);
        all.certs.extend(archive.certs);
    }
    Some(all)
}

fn is_undecryptable(error: &Error) -> bool {
    matches!(
        error,
        Error::Pkcs5Error(_) | Error::UnpadError | Error::InvalidPrivateKey
    )
}

/// Encodes a store with one safe and no MAC.
fn store_with(safe: &[u8]) -> Vec<u8> {
    der::encode(SEQUENCE, &[&VERSION, &data_with(safe)])
}

fn data_with(item: &[u8]) -> Vec<u8> {
    let list = der::encode(SEQUENCE, &[item]);
    typed(DATA, &der::encode(OCTET_STRING, &[&list]))
}

fn typed(oid: &[u8], value: &[u8]) -> Vec<u8> {
    let (oid, value) = (der::encode(OID, &[oid]), der::encode(EXPLICIT_0, &[value]));
    der::encode(SEQUENCE, &[&oid, &value])
}
