//! A shared file mapping whose stores fail with an error instead of a signal.
//!
//! A store raises SIGBUS if the file system cannot provide a writable page, for example after it
//! has shut down. The handler puts anonymous memory in place of the mapping, so that the copy ends
//! and one failed disk does not end a broker that has others.

use std::ffi::c_void;
use std::fs::File;
use std::io::{Error, Result};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize, compiler_fence};
use std::sync::{Arc, OnceLock};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::libc;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

use super::directory::file_options;
use super::handle::Handle;
use super::host_watch::MappedStore;
use crate::Devices;

/// A multiple of every page size.
const PAGE_ALIGNMENT: u64 = 64 << 10;

/// The most mappings of a process: one for each shard and log directory.
const MAPPING_COUNT_MAX: usize = 16 << 10;

/// The mappings that the handler may replace. It can take no lock.
static SLOTS: [Slot; MAPPING_COUNT_MAX] = [const { Slot::free() }; MAPPING_COUNT_MAX];

struct Slot {
    /// 0 while the slot is free.
    address: AtomicUsize,
    size: AtomicUsize,
    has_failed: AtomicBool,
}

impl Slot {
    const fn free() -> Slot {
        Slot {
            address: AtomicUsize::new(0),
            size: AtomicUsize::new(0),
            has_failed: AtomicBool::new(false),
        }
    }

    fn claim(address: usize, size: usize) -> Option<&'static Slot> {
        let is_claimed = |slot: &&Slot| {
            slot.address
                .compare_exchange(0, address, SeqCst, SeqCst)
                .is_ok()
        };
        let slot = SLOTS.iter().find(is_claimed)?;
        slot.has_failed.store(false, SeqCst);
        slot.size.store(size, SeqCst);
        Some(slot)
    }

    fn range(&self) -> Range<usize> {
        let address = self.address.load(SeqCst);
        address..address + self.size.load(SeqCst)
    }
}

static PREVIOUS_ACTION: OnceLock<SigAction> = OnceLock::new();

pub(crate) struct UringMappedFile {
    handle: Handle,
    mapping: Arc<Mapping>,
    slot: &'static Slot,
    watch: Arc<MappedStore>,
}

impl Drop for UringMappedFile {
    fn drop(&mut self) {
        self.slot.size.store(0, SeqCst);
        self.slot.address.store(0, SeqCst);
    }
}

struct Mapping {
    file: File,
    address: NonNull<c_void>,
    size: usize,
}

// SAFETY: only the owning shard accesses the memory. Other threads pass its address to the kernel.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Makes pages writable. May block.
    fn populate(&self, range: Range<u64>) -> Result<()> {
        assert!(range.start <= range.end && range.end <= self.size as u64);
        let size = (range.end - range.start) as usize;
        // SAFETY: the range is inside the mapping, and populating it changes no contents.
        let populated = unsafe {
            let address = self.address.as_ptr().add(range.start as usize);
            libc::madvise(address, size, libc::MADV_POPULATE_WRITE)
        };
        match Errno::result(populated) {
            // Before Linux 5.14, or without memory to spare, each store takes its own faults.
            Ok(_) | Err(Errno::EINVAL | Errno::ENOMEM | Errno::EINTR) => Ok(()),
            Err(Errno::EFAULT) => Err(Errno::EIO.into()),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// Returns the page faults of the calling thread.
fn fault_count() -> Result<libc::c_long> {
    let usage = getrusage(UsageWho::RUSAGE_THREAD)?;
    Ok(usage.minor_page_faults() + usage.major_page_faults())
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no reference into it exists.
        let _ = unsafe { munmap(self.address, self.size) };
    }
}

impl Handle {
    pub(crate) async fn create_mapped(
        &self,
        path: PathBuf,
        size: usize,
    ) -> Result<UringMappedFile> {
        PREVIOUS_ACTION.get_or_init(install_handler);
        let watch = MappedStore::register(self.shard(), &path);
        let create = move || {
            let mut options = file_options();
            let options = options.read(true).write(true).create(true).truncate(true);
            let file = options.open(path)?;
            let length = NonZeroUsize::new(size).expect("a mapping is not empty");
            let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
            // SAFETY: the kernel chooses the address, and `Mapping` owns the result.
            let address = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, &file, 0) }?;
            Ok(Mapping {
                file,
                address,
                size,
            })
        };
        let mapping = Arc::new(self.blocking(create).await?);
        let slot = Slot::claim(mapping.address.as_ptr() as usize, size);
        Ok(UringMappedFile {
            slot: slot.ok_or_else(|| Error::other("too many mapped files; reduce shards"))?,
            mapping,
            handle: self.clone(),
            watch,
        })
    }
}

impl UringMappedFile {
    pub(crate) async fn prepare(&self, range: Range<u64>, is_new: bool) -> Result<()> {
        let mapping = Arc::clone(&self.mapping);
        let prepare = move || {
            let start = range.start - range.start % PAGE_ALIGNMENT;
            if is_new {
                allocate(&mapping.file, &range)?;
            } else {
                // Walking pages that are still writable costs a quarter as much as filling them.
                // Writeback takes a file in order, so the two ends show whether it has been here.
                let (before, last) = (fault_count()?, (range.end - 1) & !(PAGE_ALIGNMENT - 1));
                mapping.populate(start..start + 1)?;
                mapping.populate(last..range.end)?;
                if fault_count()? == before {
                    return Ok(());
                }
            }
            mapping.populate(start..range.end)
        };
        self.handle.blocking(prepare).await
    }

    pub(crate) fn store(&self, position: u64, bytes: &[u8]) -> Result<()> {
        let (address, size) = (self.mapping.address.as_ptr(), self.mapping.size);
        assert!(position as usize <= size && bytes.len() <= size - position as usize);
        self.watch.set_running(true);
        compiler_fence(SeqCst);
        // SAFETY: the range is inside the mapping, to which no reference exists.
        unsafe {
            let target = address.cast::<u8>().add(position as usize);
            target.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        // The handler runs on this thread, during the copy.
        compiler_fence(SeqCst);
        self.watch.set_running(false);
        if self.slot.has_failed.load(SeqCst) {
            return Err(Error::from_raw_os_error(libc::EIO));
        }
        Ok(())
    }

    pub(crate) async fn sync_data(&self, devices: Devices) -> Result<()> {
        let mapping = Arc::clone(&self.mapping);
        self.handle
            .blocking(move || devices.sync_blocking(|| mapping.file.sync_data()))
            .await
    }
}

fn allocate(file: &File, range: &Range<u64>) -> Result<()> {
    let (flags, size) = (FallocateFlags::empty(), range.end - range.start);
    match fallocate(file, flags, range.start as i64, size as i64) {
        // ramfs, and ext4 without extents.
        Err(Errno::EOPNOTSUPP) => file.write_all_at(&vec![0; size as usize], range.start),
        allocated => Ok(allocated?),
    }
}

fn install_handler() -> SigAction {
    let handler = SigHandler::SigAction(on_bus_error);
    let action = SigAction::new(handler, SaFlags::SA_ONSTACK, SigSet::empty());
    // SAFETY: the handler makes only system calls and accesses only atomics.
    unsafe { sigaction(Signal::SIGBUS, &action) }.expect("SIGBUS can be handled")
}

extern "C" fn on_bus_error(signal: libc::c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the kernel passes a valid `info`. The replaced range is a mapping of this thread's.
    unsafe {
        let faulted = (*info).si_addr() as usize;
        if let Some(slot) = SLOTS.iter().find(|slot| slot.range().contains(&faulted)) {
            let (address, size) = (slot.range().start, slot.range().len());
            slot.has_failed.store(true, SeqCst);
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
            if libc::mmap(address as *mut c_void, size, access, flags, -1, 0) != libc::MAP_FAILED {
                return;
            }
        }
        // Any other bus error gets the treatment that it had before.
        let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
        let _ = sigaction(Signal::SIGBUS, PREVIOUS_ACTION.get().unwrap_or(&default));
        if (*info).si_code <= 0 {
            // Another process sent it, so returning does not repeat it.
            libc::raise(signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{ReactorOptions, start};

    #[test]
    fn a_store_reaches_the_file_and_a_bus_error_becomes_an_error() {
        let started = start(ReactorOptions::default(), |reactor| async move {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("mapped");
            let mapped = reactor.disk().create_mapped(&path, 1 << 20).await.unwrap();
            mapped.prepare(0..1 << 16, true).await.unwrap();
            mapped.store(5, b"kept").unwrap();
            assert_eq!(&std::fs::read(&path).unwrap()[5..9], b"kept");
            // Pages beyond the end of a file raise the same signal as those of a failed disk.
            std::fs::write(&path, []).unwrap();
            assert!(mapped.store(5, b"lost").is_err());
            assert!(mapped.store(9, b"lost").is_err(), "the failure is final");
        });
        started.unwrap().join().remove(0).unwrap();
    }
}
