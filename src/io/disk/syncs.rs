//! The syncs that all shards have in flight on one device.
//!
//! A device can drop its cache when a flush fails, and the next flush then succeeds without the
//! dropped writes. The two results may arrive in either order, so a successful sync is certain only
//! after all syncs that overlapped it have succeeded too.

use std::future::poll_fn;
use std::io::{Error, Result};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use super::Disk;

/// Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct DeviceSyncs(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    next_number: u64,
    /// In ascending order.
    running: Vec<u64>,
    /// The system code of the first failure.
    failure: Option<i32>,
    /// Each task waits for the syncs with these numbers.
    waiting: Vec<(Range<u64>, Waker)>,
}

impl State {
    fn outcome(&self) -> Result<()> {
        self.failure
            .map(Error::from_raw_os_error)
            .map_or(Ok(()), Err)
    }

    fn have_ended(&self, numbers: &Range<u64>) -> bool {
        let first = self.running.partition_point(|it| *it < numbers.start);
        self.failure.is_some() || self.running.get(first).is_none_or(|it| *it >= numbers.end)
    }
}

/// A sync in flight, which ends when this is dropped.
struct RunningSync {
    device: DeviceSyncs,
    number: u64,
}

impl DeviceSyncs {
    fn begin(&self) -> RunningSync {
        let mut state = self.lock();
        let number = state.next_number;
        state.next_number += 1;
        state.running.push(number);
        RunningSync {
            device: self.clone(),
            number,
        }
    }

    /// Waits until the syncs that are running have ended, or any has failed.
    async fn ended(&self) -> Result<()> {
        let numbers = 0..self.lock().next_number;
        poll_fn(|cx| {
            let mut state = self.lock();
            if state.have_ended(&numbers) {
                return Poll::Ready(state.outcome());
            }
            let is_own = |(known, waker): &(Range<u64>, Waker)| {
                *known == numbers && waker.will_wake(cx.waker())
            };
            if !state.waiting.iter().any(is_own) {
                state.waiting.push((numbers.clone(), cx.waker().clone()));
            }
            Poll::Pending
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RunningSync {
    fn fail(&self, error: &Error) {
        // The other syncs must not take ENOSPC or the like for a condition that passes.
        let code = error.raw_os_error().filter(|_| may_be_of_flush(error));
        let mut state = self.device.lock();
        state.failure.get_or_insert(code.unwrap_or(nix::libc::EIO));
    }
}

impl Drop for RunningSync {
    fn drop(&mut self) {
        let mut state = self.device.lock();
        state.running.retain(|number| *number != self.number);
        let mut waiting = std::mem::take(&mut state.waiting);
        let settled = waiting.extract_if(.., |(numbers, _)| state.have_ended(numbers));
        let settled: Vec<_> = settled.collect();
        state.waiting = waiting;
        drop(state);
        settled.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

/// The devices beneath a directory that can lose cached writes.
#[derive(Clone, Debug, Default)]
pub struct Devices(Arc<[DeviceSyncs]>);

impl FromIterator<DeviceSyncs> for Devices {
    fn from_iter<I: IntoIterator<Item = DeviceSyncs>>(devices: I) -> Devices {
        Devices(devices.into_iter().collect())
    }
}

impl Devices {
    /// Runs a sync, and waits for those that are in flight when it ends. It fails if any sync of
    /// the devices has.
    pub async fn sync(&self, sync: impl Future<Output = Result<()>>) -> Result<()> {
        self.run(sync, |_| true).await
    }

    /// [`Devices::sync`] for an operation that can also fail before it reaches its sync.
    pub(super) async fn including_sync(
        &self,
        operation: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        self.run(operation, may_be_of_flush).await
    }

    async fn run(
        &self,
        operation: impl Future<Output = Result<()>>,
        is_of_sync: fn(&Error) -> bool,
    ) -> Result<()> {
        let running: Vec<_> = self.0.iter().map(DeviceSyncs::begin).collect();
        let synced = operation.await;
        if let Some(error) = synced.as_ref().err().filter(|it| is_of_sync(it)) {
            running.iter().for_each(|it| it.fail(error));
        }
        drop(running);
        synced?;
        for device in self.0.iter() {
            device.ended().await?;
        }
        Ok(())
    }

    /// [`Devices::sync`] on a thread that may block. Nothing waits for a call that is still queued.
    pub(crate) fn sync_blocking(&self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        futures_lite::future::block_on(self.sync(async { sync() }))
    }
}

impl Disk {
    /// Registers this disk's syncs with `devices`.
    #[doc(hidden)]
    pub fn on_devices(self, devices: Devices) -> Disk {
        Disk { devices, ..self }
    }

    #[doc(hidden)]
    pub fn devices(&self) -> &Devices {
        &self.devices
    }
}

/// Returns whether the system rejected an operation for lack of space. An error from one of the
/// syncs in [`Disk::write_file`] has no system code and is excluded.
#[doc(hidden)]
pub fn is_out_of_space(error: &Error) -> bool {
    use nix::libc;
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

/// Returns whether an operation that includes flushes may have failed in one of them. Devices
/// report other codes than EIO too (ENODATA, EREMOTEIO, ETIMEDOUT: `blk_errors` in Linux's
/// `block/blk-core.c`), so only errors about names, space, permissions and limits are ruled out.
pub fn may_be_of_flush(error: &Error) -> bool {
    use nix::libc;
    let Some(code) = error.raw_os_error() else {
        return false;
    };
    let is_of_names = matches!(
        code,
        libc::ENOENT
            | libc::ENOTDIR
            | libc::EISDIR
            | libc::EEXIST
            | libc::ENOTEMPTY
            | libc::ENAMETOOLONG
            | libc::ELOOP
            | libc::EMLINK
            | libc::EXDEV
            | libc::EBUSY
            | libc::EINVAL
    );
    let is_of_room = matches!(code, libc::ENOSPC | libc::EDQUOT | libc::EFBIG);
    let is_of_rights = matches!(
        code,
        libc::EACCES | libc::EPERM | libc::EROFS | libc::ENOKEY
    );
    let is_of_limits = matches!(code, libc::EMFILE | libc::ENFILE | libc::ENOMEM);
    !(is_of_names || is_of_room || is_of_rights || is_of_limits)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once, yield_now};
    use nix::libc::{EIO, ENODATA, ENOENT, ENOSPC, EROFS};

    use super::*;

    #[test]
    fn a_sync_shares_the_failure_of_an_overlapping_one_and_waits_for_no_later_one() {
        for (code, expected) in [
            (None, None),
            (Some(ENODATA), Some(ENODATA)),
            (Some(ENOSPC), Some(EIO)),
            (Some(EIO), Some(EIO)),
            (Some(EROFS), Some(EIO)),
        ] {
            let device = DeviceSyncs::default();
            let devices = Devices::from_iter([DeviceSyncs::default(), device.clone()]);
            let other = Devices::from_iter([device.clone()]);
            let mut overlapping = pin!(other.sync(async {
                yield_now().await;
                code.map(Error::from_raw_os_error).map_or(Ok(()), Err)
            }));
            assert!(block_on(poll_once(&mut overlapping)).is_none());
            let mut sync = pin!(devices.sync(async { Ok(()) }));
            assert!(block_on(poll_once(&mut sync)).is_none());
            let _later = device.begin();
            block_on(poll_once(overlapping));
            let synced = block_on(poll_once(sync)).unwrap();
            assert_eq!(synced.err().and_then(|it| it.raw_os_error()), expected);
        }
    }

    #[test]
    fn a_failure_before_the_sync_is_not_shared() {
        let devices = Devices::from_iter([DeviceSyncs::default()]);
        let missing = async { Err(Error::from_raw_os_error(ENOENT)) };
        block_on(devices.including_sync(missing)).unwrap_err();
        block_on(devices.sync(async { Ok(()) })).unwrap();
    }
}
