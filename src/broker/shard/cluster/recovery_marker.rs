//! A file that exists from before a broker opens its logs until the controller knows what recovery
//! found.
//!
//! Recovery repairs a log as it finds a fault, so a second start would see nothing wrong. If the
//! file is still there, that start cannot vouch for the end of any log.

use std::io::ErrorKind;
use std::path::PathBuf;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

const NAME: &str = ".ringlog-recovering";

fn directory(core: &Core) -> PathBuf {
    core.metadata_directory().path().to_owned()
}

pub(super) async fn exists(core: &Core) -> Result<bool, ShardError> {
    let directory = directory(core);
    match core
        .reactor()
        .disk()
        .read_file(&directory.join(NAME), 1)
        .await
    {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(ShardError::directory(
            &directory,
            format!("{NAME}: {error}"),
        )),
    }
}

pub(super) async fn create(core: &Core) -> Result<(), ShardError> {
    let directory = directory(core);
    let written = core
        .metadata_directory()
        .disk()
        .write_file(&directory.join(NAME), Vec::new());
    let failed = |error| ShardError::directory(&directory, format!("{NAME}: {error}"));
    written.await.map_err(failed)
}

pub(super) async fn remove(core: &Core) -> Result<(), ShardError> {
    let (disk, directory) = (core.metadata_directory().disk().clone(), directory(core));
    let failed = |error| ShardError::directory(&directory, format!("{NAME}: {error}"));
    disk.remove_file(&directory.join(NAME))
        .await
        .map_err(failed)?;
    disk.sync_dir(&directory).await.map_err(failed)
}
