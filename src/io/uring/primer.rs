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
use std::rc::Rc;

use nix::libc;

use super::direct::{self, Transfer};
use super::handle::Handle;
use super::memory::DmaMemory;
use crate::WRITE_UNIT;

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
        primer => Rc::new(primer?),
    };
    let read = read_back(handle, &primer).await;
    let primer = Rc::into_inner(primer);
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

async fn read_back(handle: &Handle, primer: &Rc<File>) -> Result<()> {
    let memory = Rc::new(DmaMemory::on_heap(WRITE_UNIT));
    let size = handle
        .transfer(Transfer::Read, primer, 0, &memory, 0)
        .await?;
    if memory.prefix(size) == [PRIMER_BYTE; WRITE_UNIT] {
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
    use crate::reactor::Side;
    use crate::{ReactorOptions, start};

    #[test]
    fn only_the_written_bytes_pass() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().to_owned();
        let started = start(ReactorOptions::default(), move |reactor| {
            let place = place.clone();
            async move {
                let Side::Uring(handle) = &reactor.side else {
                    panic!("`start` uses io_uring");
                };
                let empty = Rc::new(tempfile::tempfile_in(&place).unwrap());
                direct::bypass_page_cache(&empty).unwrap();
                let error = read_back(handle, &empty).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::InvalidData);
                read_back(handle, &Rc::new(make_primer(&place, "primer").unwrap())).await
            }
        });
        let read = started.unwrap().join().remove(0).unwrap();
        read.expect("the first file does not affect how others are read");
    }
}
