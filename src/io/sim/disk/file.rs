//! The simulated file API. Each call submits one operation to the machine's disk.

use std::borrow::Cow;
use std::cell::Cell;
use std::future::poll_fn;
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;

use super::super::world::SharedWorld;
use super::super::{Handle, MachineId};
use super::inode::{Inode, UNIT};
use super::operation::{Completion, DiskOperation, DiskOutput};
use crate::disk::renames_on;
use crate::{DirEntry, DiskFacts, DiskSpace, FileSystem, OpenOptions, WRITE_UNIT, WriteCache};

/// The retry interval for a lock that is held. It doubles from the minimum to the maximum.
const LOCK_RETRY_INTERVAL_MIN: Duration = Duration::from_micros(500);
const LOCK_RETRY_INTERVAL_MAX: Duration = Duration::from_millis(16);

impl Handle {
    /// Submits an operation now and waits for its end. Dropping the future drops the result only.
    async fn on_disk(&self, operation: DiskOperation) -> Result<DiskOutput> {
        let completion = Completion::default();
        let submitted =
            self.world()
                .lock()
                .submit_disk(self.process(), operation, completion.clone());
        if let Err(broken_rule) = submitted {
            panic!("{broken_rule}");
        }
        poll_fn(|cx| completion.poll(cx)).await
    }

    async fn done(&self, operation: DiskOperation) -> Result<()> {
        match self.on_disk(operation).await? {
            DiskOutput::Done => Ok(()),
            other => unreachable!("an operation without a result gave {other:?}"),
        }
    }

    pub(crate) async fn open_file(&self, path: &Path, options: OpenOptions) -> Result<SimFile> {
        let operation = DiskOperation::Open {
            path: path.to_owned(),
            write: options.write,
            create: options.create,
        };
        let (descriptor, size) = match self.on_disk(operation).await? {
            DiskOutput::Opened { descriptor, size } => (descriptor, size),
            other => unreachable!("an open gave {other:?}"),
        };
        let file = SimFile {
            handle: self.clone(),
            opened: Opened {
                world: self.world().clone(),
                machine: self.machine(),
                descriptor,
            },
            size: Cell::new(size),
        };
        if let Some(wait_max) = options.lock_within {
            file.lock(path, wait_max).await?;
            // A killed process may have extended the file during the wait for its lock.
            file.size.set(
                self.world()
                    .lock()
                    .machine(self.machine())
                    .disk
                    .size_of(descriptor),
            );
        }
        Ok(file)
    }

    pub(crate) async fn create_dir(&self, path: &Path) -> Result<()> {
        self.done(DiskOperation::CreateDir {
            path: path.to_owned(),
        })
        .await
    }

    pub(crate) async fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.done(DiskOperation::CreateDirAll {
            path: path.to_owned(),
        })
        .await
    }

    pub(crate) async fn remove_dir(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.done(DiskOperation::RemoveDir { path }).await
    }

    pub(crate) async fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.done(DiskOperation::RemoveDirAll {
            path: path.to_owned(),
        })
        .await
    }

    pub(crate) async fn remove_file(&self, path: &Path) -> Result<()> {
        self.done(DiskOperation::RemoveFile {
            path: path.to_owned(),
        })
        .await
    }

    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.done(DiskOperation::Rename {
            from: from.to_owned(),
            to: to.to_owned(),
        })
        .await
    }

    pub(crate) async fn rename_each(&self, names: Vec<(PathBuf, PathBuf)>) -> Vec<Result<()>> {
        let mut outcomes = Vec::with_capacity(names.len());
        for (from, to) in &names {
            outcomes.push(self.rename(from, to).await);
            if !renames_on(&outcomes) {
                break;
            }
        }
        outcomes
    }

    pub(crate) async fn remove_each(&self, paths: Vec<PathBuf>) -> Vec<Result<()>> {
        let mut outcomes = Vec::with_capacity(paths.len());
        for path in &paths {
            outcomes.push(self.remove_file(path).await);
        }
        outcomes
    }

    pub(crate) async fn sync_dir(&self, path: &Path) -> Result<()> {
        self.done(DiskOperation::SyncDir {
            path: path.to_owned(),
        })
        .await
    }

    pub(crate) async fn list_dir(&self, path: &Path) -> Result<Vec<DirEntry>> {
        match self
            .on_disk(DiskOperation::ListDir {
                path: path.to_owned(),
            })
            .await?
        {
            DiskOutput::Entries(entries) => Ok(entries),
            other => unreachable!("a listing gave {other:?}"),
        }
    }

    pub(crate) async fn read_file(&self, path: &Path, size_max: usize) -> Result<Vec<u8>> {
        let operation = DiskOperation::ReadFile {
            path: path.to_owned(),
            size_max,
        };
        match self.on_disk(operation).await? {
            DiskOutput::Data(bytes) => Ok(bytes.into()),
            other => unreachable!("a read gave {other:?}"),
        }
    }

    pub(crate) async fn write_file(&self, path: &Path, contents: Vec<u8>) -> Result<()> {
        let contents = Bytes::from(contents);
        self.done(DiskOperation::WriteFile {
            path: path.to_owned(),
            contents,
        })
        .await
    }

    pub(crate) async fn allocate(&self, path: &Path, size: u64) -> Result<()> {
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: None,
        };
        let _file = self.open_file(path, options).await?;
        let mut world = self.world().lock();
        world.machine(self.machine()).disk.allocate(path, size)
    }

    pub(crate) async fn reserve(&self, path: &Path, size: u64) -> Result<()> {
        let mut world = self.world().lock();
        world.machine(self.machine()).disk.reserve(path, size)
    }

    pub(crate) async fn lock_file(&self, path: &Path) -> Result<SimFileLock> {
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: Some(Duration::ZERO),
        };
        Ok(SimFileLock {
            _opened: self.open_file(path, options).await?.opened,
        })
    }

    pub(crate) async fn space(&self, path: &Path) -> Result<DiskSpace> {
        let mut world = self.world().lock();
        let disk = &world.machine(self.machine()).disk;
        let (used, total) = disk.usage(path);
        Ok(DiskSpace {
            directory: (disk.device_of(path), disk.inode_number(path)?),
            free_bytes: total.saturating_sub(used),
            total_bytes: total,
        })
    }

    /// A simulated file system reserves no blocks.
    pub(crate) async fn reserved_size(&self, path: &Path) -> Result<u64> {
        self.space(path).await.map(|_| 0)
    }

    pub(crate) fn serial_number(&self) -> Option<String> {
        let mut world = self.world().lock();
        world.machine(self.machine()).disk.serial_number.clone()
    }

    pub(crate) async fn facts(&self, path: &Path) -> Result<DiskFacts> {
        let space = self.space(path).await?;
        let mut world = self.world().lock();
        let disk = &world.machine(self.machine()).disk;
        let mut facts = DiskFacts {
            disks: [space.directory.0].into(),
            directory: space.directory,
            file_system: FileSystem::Ext4,
            journal: Some(true),
            barriers_off: false,
            is_direct: true,
            clean_sync_flushes: true,
            write_cache: WriteCache::WriteBack,
            logical_block_size: 512,
            physical_block_size: WRITE_UNIT as u32,
            free_bytes: space.free_bytes,
            total_bytes: space.total_bytes,
            boot_id: format!("boot-{}", disk.power_cut_count()),
        };
        if let Some(tell) = disk.syncs_alone {
            tell(&mut facts);
        }
        Ok(facts)
    }
}

/// The guard of a lock file.
pub struct SimFileLock {
    _opened: Opened,
}

/// A file opened by one shard.
pub struct SimFile {
    handle: Handle,
    opened: Opened,
    size: Cell<u64>,
}

/// An open descriptor: it is closed when this is dropped.
struct Opened {
    world: SharedWorld,
    machine: MachineId,
    descriptor: u64,
}

impl SimFile {
    pub(crate) fn size(&self) -> u64 {
        self.size.get()
    }

    pub(crate) async fn write_at(
        &self,
        buffer: Cow<'static, [u8]>,
        position: u64,
    ) -> Result<Cow<'static, [u8]>> {
        let data = match &buffer {
            Cow::Borrowed(zeros) => Bytes::from_static(zeros),
            Cow::Owned(memory) => Bytes::copy_from_slice(memory),
        };
        let descriptor = self.opened.descriptor;
        self.handle
            .done(DiskOperation::Write {
                descriptor,
                position,
                data,
            })
            .await?;
        self.size
            .set(self.size.get().max(position + buffer.len() as u64));
        Ok(buffer)
    }

    pub(crate) async fn read_at(&self, position: u64, size: usize) -> Result<Bytes> {
        self.with_inode(|inode| inode.write_back(|_| true));
        let descriptor = self.opened.descriptor;
        match self
            .handle
            .on_disk(DiskOperation::Read {
                descriptor,
                position,
                size,
            })
            .await?
        {
            DiskOutput::Data(bytes) => Ok(bytes),
            other => unreachable!("a read gave {other:?}"),
        }
    }

    pub(crate) async fn sync_data(&self) -> Result<()> {
        self.with_inode(|inode| inode.write_back(|_| true));
        let descriptor = self.opened.descriptor;
        self.handle
            .done(DiskOperation::Sync {
                descriptor,
                all: false,
            })
            .await
    }

    /// A write with `RWF_DSYNC`. Like FUA, it flushes nothing else.
    pub(crate) async fn write_durably(
        &self,
        buffer: Cow<'static, [u8]>,
        position: u64,
    ) -> Result<Cow<'static, [u8]>> {
        let written = self.write_at(buffer, position).await;
        let buffer =
            written.inspect_err(|_| self.opened.world.lock().failed_durable_writes += 1)?;
        let descriptor = self.opened.descriptor;
        let units = position / UNIT..(position + buffer.len() as u64) / UNIT;
        self.handle
            .done(DiskOperation::SyncUnits { descriptor, units })
            .await?;
        Ok(buffer)
    }

    pub(crate) async fn sync_all(&self) -> Result<()> {
        let descriptor = self.opened.descriptor;
        self.handle
            .done(DiskOperation::Sync {
                descriptor,
                all: true,
            })
            .await
    }

    pub(crate) async fn allocate(&self, position: u64, size: u64) -> Result<()> {
        let (descriptor, size) = (self.opened.descriptor, position + size);
        let operation = DiskOperation::Extend { descriptor, size };
        self.handle.done(operation).await?;
        self.size.update(|known| known.max(size));
        Ok(())
    }

    pub(crate) async fn set_size(&self, size: u64) -> Result<()> {
        let descriptor = self.opened.descriptor;
        self.handle
            .done(DiskOperation::SetSize { descriptor, size })
            .await?;
        self.size.set(size);
        Ok(())
    }

    pub(crate) fn has_one_name(&self) -> Result<bool> {
        let mut world = self.opened.world.lock();
        let disk = &world.machine(self.opened.machine).disk;
        Ok(disk.name_count(self.opened.descriptor) == 1)
    }

    pub(crate) async fn has_own_blocks(&self) -> Result<bool> {
        Ok(self.with_inode(|inode| inode.has_own_units()))
    }

    pub(super) fn with_inode<T>(&self, act: impl FnOnce(&mut Inode) -> T) -> T {
        let mut world = self.opened.world.lock();
        let disk = &mut world.machine(self.opened.machine).disk;
        act(disk.inode_of(self.opened.descriptor))
    }

    /// Takes the flock of this descriptor, waiting at most `wait_max`.
    async fn lock(&self, path: &Path, wait_max: Duration) -> Result<()> {
        let deadline = self.handle.now() + wait_max;
        let mut interval = LOCK_RETRY_INTERVAL_MIN;
        loop {
            let machine = self.handle.machine();
            if self
                .handle
                .world()
                .lock()
                .machine(machine)
                .disk
                .try_lock(self.opened.descriptor)
            {
                return Ok(());
            }
            if self.handle.now() >= deadline {
                let message = format!("{} is locked by another process", path.display());
                return Err(Error::new(ErrorKind::WouldBlock, message));
            }
            self.handle.sleep(interval).await;
            interval = (interval * 2).min(LOCK_RETRY_INTERVAL_MAX);
        }
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let mut world = self.world.lock();
        world.machine(self.machine).disk.close(self.descriptor);
    }
}

/// A [`SimFile`] between two shards.
pub(crate) struct DetachedFile {
    opened: Opened,
    size: Cell<u64>,
}

impl SimFile {
    pub(crate) fn detach(self) -> DetachedFile {
        DetachedFile {
            opened: self.opened,
            size: self.size,
        }
    }
}

impl DetachedFile {
    pub(crate) fn attach(self, handle: &Handle) -> SimFile {
        SimFile {
            handle: handle.clone(),
            opened: self.opened,
            size: self.size,
        }
    }
}
