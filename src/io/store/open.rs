//! Chooses the store that the settings name.

use std::sync::Arc;

use ringlog_config::{StoreLocation, StoreSettings};

use super::ObjectStore;
use super::directory::DirectoryStore;
use super::lanes::{BlockingStore, LaneLimits, Lanes};
use super::s3::{ATTEMPTS_MAX, Environment, S3Store};

/// Returns the store without any I/O. Its requests report what is wrong with the settings.
pub fn open(settings: &StoreSettings) -> ObjectStore {
    open_in(settings, Environment::of_process())
}

pub(super) fn open_in(settings: &StoreSettings, environment: Environment) -> ObjectStore {
    let (url, store, attempt_count): (_, Arc<dyn BlockingStore>, _) = match &settings.location {
        StoreLocation::Directory(root) => {
            let store = DirectoryStore::new(root.clone());
            (format!("file://{}", root.display()), Arc::new(store), 1)
        }
        StoreLocation::S3 { bucket, prefix } => {
            let store = S3Store::new(bucket, prefix, settings, environment);
            (
                format!("s3://{bucket}/{prefix}"),
                Arc::new(store),
                ATTEMPTS_MAX,
            )
        }
    };
    let limits = LaneLimits {
        reader_threads: settings.reader_threads,
        copier_threads: settings.copier_threads,
        metadata_threads: settings.metadata_threads,
        // The time of one more attempt covers the wait for a thread and the backoff.
        call_timeout: settings.request_timeout.saturating_mul(attempt_count + 1),
    };
    let url = url.strip_suffix('/').unwrap_or(&url).to_owned();
    Arc::new(Lanes::new(url, store, limits))
}
