//! `ringlog-bootstrap`: the credentials of `ringlog format --add-scram`, which become part of the
//! first metadata of a single node or a cluster. So do the users in Bitnami's variables.
//!
//! The file is a CRC32C and the records, encoded as an entry of the metadata quorum.

use std::io::ErrorKind;
use std::path::Path;

use ringlog_config::security::scram::{ITERATIONS_MIN, ScramCredential, ScramMechanism};
use ringlog_io::Disk;
use ringlog_state::metadata::{MetadataRecord, SecurityRecord, encode_entry, split_entry};

use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

const FILE: &str = "ringlog-bootstrap";
const SIZE_MAX: usize = 8 << 20;

pub(super) async fn write(
    disk: &Disk,
    directory: &Path,
    records: &[SecurityRecord],
) -> Result<(), ShardError> {
    let records: Vec<_> = records
        .iter()
        .cloned()
        .map(MetadataRecord::Security)
        .collect();
    let entry = encode_entry(&records);
    let bytes = [&crc32c::crc32c(&entry).to_be_bytes()[..], &entry[..]].concat();
    let written = disk.write_file(&directory.join(FILE), bytes).await;
    written
        .map_err(|error| ShardError::directory(directory, format!("cannot write {FILE}: {error}")))
}

/// Returns no records if there is no file.
pub(in crate::shard) async fn read(
    disk: &Disk,
    directory: &Path,
) -> Result<Vec<SecurityRecord>, ShardError> {
    let fail = |what: String| ShardError::directory(directory, what);
    match disk.read_file(&directory.join(FILE), SIZE_MAX).await {
        Ok(bytes) => decode(&bytes).ok_or_else(|| {
            fail(format!(
                "{FILE} is corrupt; remove it and, if this node has never started, repeat \
                 `ringlog format --add-scram`"
            ))
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(fail(format!("cannot read {FILE}: {error}"))),
    }
}

/// Derives the credentials of the users in Bitnami's variables. Each takes milliseconds, so call it
/// only for the first metadata.
pub(in crate::shard) async fn from_variables(core: &Core) -> Vec<SecurityRecord> {
    let mut records = Vec::new();
    for user in core.config().first_scram_users() {
        let mechanism = ScramMechanism::from_name(&user.mechanism).expect("a SCRAM mechanism");
        let password = user.password.expose();
        let credential = ScramCredential::from_password(mechanism, password, ITERATIONS_MIN);
        records.push(SecurityRecord::Credential {
            user: user.name.clone(),
            mechanism,
            credential: Some(credential),
        });
        core.reactor().yield_now().await;
    }
    records
}

fn decode(bytes: &[u8]) -> Option<Vec<SecurityRecord>> {
    let (crc, entry) = bytes.split_first_chunk()?;
    if u32::from_be_bytes(*crc) != crc32c::crc32c(entry) {
        return None;
    }
    let records = split_entry(entry).ok()?.into_iter();
    let records = records.map(|bytes| match MetadataRecord::decode(bytes) {
        Ok(MetadataRecord::Security(record)) => Some(record),
        _ => None,
    });
    records.collect()
}
