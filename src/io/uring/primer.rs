//! A self-test of each device, run before a shard opens its first file there.
//!
//! The test writes one unit to a nameless file through the page cache and reads it back with direct
//! I/O, which makes the kernel write it to the device. The file is not synced. The kernel reports
//! writes that a dead process lost only to the first flush, and that flush must be the one that
//! opens the log directory, because it records the failure.

use std::fs::{File, OpenOptions};
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::libc;

use super::direct;
use super::errors::os_error;
use super::handle::Handle;
use crate::io::WRITE_UNIT;

const PRIMER_BYTE: u8 = 0xa5;
/// Prefix of the test file's name on file systems without O_TMPFILE.
const PRIMER_NAME: &str = ".ringlog-primer-";

/// Tests `device` (st_dev) in `directory`, once per shard. Skips the test while the directory is
/// read-only or full, so that existing files can still be opened.
pub(super) async fn prime(handle: &Handle, directory: &Path, device: u64) -> Result<()> {
    if handle.is_primed(device) {
        return Ok(());
    }
    let _turn = handle.priming().acquire(1).await;
    if handle.is_primed(device) {
        return Ok(());
    }
    let near = directory.to_owned();
    let name = format!("{PRIMER_NAME}{}-{}", std::process::id(), handle.shard());
    let primer = match handle.blocking(move || make_primer(&near, &name)).await {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied
                    | ErrorKind::ReadOnlyFilesystem
                    | ErrorKind::StorageFull
                    | ErrorKind::QuotaExceeded
            ) =>
        {
            return Ok(());
        }
        primer => primer?,
    };
    let read = read_back(&primer).await;
    let primer_closed = handle.blocking(move || {
        drop(primer);
        Ok(())
    });
    primer_closed.await?;
    read.map_err(|error| {
        let directory = directory.display();
        Error::new(
            error.kind(),
            format!("a direct I/O test read failed on the disk under {directory}: {error}"),
        )
    })?;
    handle.set_primed(device);
    Ok(())
}

fn make_primer(directory: &Path, name: &str) -> Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    let nameless = options
        .clone()
        .custom_flags(libc::O_TMPFILE)
        .open(directory);
    let mut primer = match nameless {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EISDIR)) => {
            let path: PathBuf = directory.join(name);
            let primer = options.create(true).truncate(true).open(&path)?;
            std::fs::remove_file(&path)?;
            primer
        }
        nameless => nameless?,
    };
    primer.write_all(&[PRIMER_BYTE; WRITE_UNIT])?;
    direct::bypass_page_cache(&primer)?;
    Ok(primer)
}

async fn read_back(primer: &File) -> Result<()> {
    let file = direct::dma_file(primer).await?;
    let read = file.read_at_aligned(0, WRITE_UNIT).await.map_err(os_error);
    let is_same = read.map(|bytes| bytes[..] == [PRIMER_BYTE; WRITE_UNIT]);
    file.close().await.map_err(os_error)?;
    if is_same? {
        Ok(())
    } else {
        Err(Error::new(
            ErrorKind::InvalidData,
            "the data read differs from the data written",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{ReactorOptions, start};

    /// glommio would conclude from an empty first file that the device supports polling.
    #[test]
    fn no_device_is_polled() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().to_owned();
        let started = start(ReactorOptions::default(), move |_| {
            let place = place.clone();
            async move {
                let empty = tempfile::tempfile_in(&place).unwrap();
                direct::bypass_page_cache(&empty).unwrap();
                let error = read_back(&empty).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::InvalidData);
                read_back(&make_primer(&place, "primer").unwrap()).await
            }
        });
        let read = started.unwrap().join().remove(0).unwrap();
        read.expect("the first file does not affect how others are read");
    }
}
