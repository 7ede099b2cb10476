//! S3's PutObject, GetObject, ListObjectsV2 and DeleteObjects, with retries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_config::StoreSettings;
use rusty_s3::Credentials;
use rusty_s3::actions::{ListObjectsV2Response, ObjectIdentifier};

use super::attempt::{Attempt, checksum};
use super::client::Client;
use super::environment::{Environment, Source};
use super::errors::{rejected, unavailable};
use super::renewal::Renewal;
use crate::store::buffers::Buffers;
use crate::store::lanes::{BlockingStore, Outcome, is_valid_key, locked};
use crate::store::progress::Progress;
use crate::store::{KeyPage, StoreError, StoreErrorKind, StoreRequest, StoreResponse};

/// Attempts for each HTTP request. Callers retry for longer, with their own backoff.
pub(in crate::store) const ATTEMPTS_MAX: u32 = 3;

/// The longest pause before the second attempt. It doubles for each later one.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// HTTP requests for one listing. Pages can be empty, for example among delete markers.
const PAGES_MAX: usize = 1000;

pub(in crate::store) struct S3Store {
    bucket: String,
    /// Empty, or ends in `/`.
    prefix: String,
    pub(super) settings: StoreSettings,
    environment: Environment,
    pub(super) pages_max: usize,
    pub(super) buffers: Buffers,
    renewal: Renewal,
    lacks_batch_deletion: AtomicBool,
    /// Built by the first request, and again after a rejected certificate.
    pub(super) client: Mutex<Option<Arc<Client>>>,
}

impl BlockingStore for S3Store {
    fn execute(&self, request: &StoreRequest, progress: &Progress) -> Outcome {
        let whole = |key: &str| format!("{}{key}", self.prefix);
        match request {
            StoreRequest::Put { key, chunks } => {
                let checksum = self.settings.sends_checksum.then(|| checksum(chunks));
                self.retry(progress, |it| {
                    it.put(&whole(key), chunks, checksum.as_deref())
                })
            }
            StoreRequest::Get { key, size_max } => {
                self.retry(progress, |it| it.get(&whole(key), *size_max))
            }
            StoreRequest::GetRange { key, range } => {
                self.retry(progress, |it| it.get_range(&whole(key), range))
            }
            StoreRequest::List {
                prefix,
                start_after,
            } => {
                let start_after = start_after.as_deref().map(whole);
                self.list(&whole(prefix), start_after.as_deref(), progress)
            }
            StoreRequest::ListTopLevel => self.list_top_level(progress),
            StoreRequest::Delete { keys } if keys.is_empty() => Ok(StoreResponse::Done),
            StoreRequest::Delete { keys } => {
                let objects = keys.iter().map(|key| ObjectIdentifier::new(whole(key)));
                let objects: Vec<_> = objects.collect();
                self.delete(&objects, progress)
            }
        }
    }
}

impl S3Store {
    pub(in crate::store) fn new(
        bucket: &str,
        prefix: &str,
        settings: &StoreSettings,
        environment: Environment,
    ) -> S3Store {
        let separator = if prefix.is_empty() { "" } else { "/" };
        S3Store {
            bucket: bucket.to_owned(),
            prefix: format!("{prefix}{separator}"),
            settings: settings.clone(),
            environment,
            pages_max: PAGES_MAX,
            buffers: Buffers::default(),
            renewal: Renewal::default(),
            lacks_batch_deletion: AtomicBool::new(false),
            client: Mutex::default(),
        }
    }

    fn client(&self) -> Result<Arc<Client>, StoreError> {
        let mut slot = locked(&self.client);
        if let Some(client) = &*slot {
            return Ok(Arc::clone(client));
        }
        let client = Client::new(&self.bucket, &self.settings, &self.environment)?;
        Ok(Arc::clone(slot.insert(Arc::new(client))))
    }

    fn credentials(&self) -> Result<Credentials, StoreError> {
        match self.environment.credentials(&self.settings)? {
            Source::Keys(credentials) => Ok(credentials),
            Source::Role(role) => self.renewal.credentials(Instant::now, || {
                role.request(
                    &self.settings,
                    &self.environment,
                    self.client()?.bucket.region(),
                )
            }),
        }
    }

    /// Repeats `send` while the store is unavailable, or if rejected credentials have been rotated.
    fn retry<T>(
        &self,
        progress: &Progress,
        send: impl Fn(&Attempt<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut failure_count = 0;
        loop {
            let (credentials, client) = (self.credentials()?, self.client()?);
            let attempt = Attempt {
                store: self,
                client: &client,
                credentials: &credentials,
                progress,
                failure_count,
            };
            let error = match send(&attempt) {
                Ok(value) => {
                    progress.advance();
                    return Ok(value);
                }
                Err(error) => error,
            };
            failure_count += 1;
            let may_succeed = match error.kind {
                StoreErrorKind::Unavailable => true,
                StoreErrorKind::Rejected => {
                    self.renewal.expedite();
                    self.credentials().is_ok_and(|it| it != credentials)
                }
                StoreErrorKind::NotFound | StoreErrorKind::Corrupt => false,
            };
            if !may_succeed || failure_count == ATTEMPTS_MAX {
                return Err(error);
            }
            let backoff = FIRST_BACKOFF * (1 << (failure_count - 1));
            std::thread::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0));
            if !progress.is_awaited() {
                return Err(error);
            }
        }
    }

    /// Deletes objects one at a time if the server lacks DeleteObjects.
    fn delete(&self, objects: &[ObjectIdentifier], progress: &Progress) -> Outcome {
        if !self.lacks_batch_deletion.load(Ordering::Relaxed)
            && self.retry(progress, |it| it.delete_batch(objects))?
        {
            return Ok(StoreResponse::Done);
        }
        for object in objects {
            if !progress.is_awaited() {
                return Err(unavailable("the deletion was cancelled"));
            }
            self.retry(progress, |it| it.delete(&object.key))?;
        }
        if !self.lacks_batch_deletion.swap(true, Ordering::Relaxed) {
            logging::warn!(
                bucket = self.bucket,
                "the store does not support DeleteObjects; each object now takes one request"
            );
        }
        Ok(StoreResponse::Done)
    }

    /// Passes the pages of a listing to `wants_more`. Returns whether it reached the last page.
    fn read_pages(
        &self,
        query: &[(&str, &str)],
        progress: &Progress,
        mut wants_more: impl FnMut(ListObjectsV2Response) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let mut token = None;
        for _ in (0..self.pages_max).take_while(|_| progress.is_awaited()) {
            let mut page = self.retry(progress, |it| it.list(query, token.as_deref()))?;
            token = page.next_continuation_token.take();
            if !wants_more(page)? || token.is_none() {
                return Ok(token.is_none());
            }
        }
        let cause = format!("the listing did not end within {} pages", self.pages_max);
        Err(unavailable(cause))
    }

    fn list(&self, prefix: &str, start_after: Option<&str>, progress: &Progress) -> Outcome {
        let mut query = vec![("prefix", prefix)];
        query.extend(start_after.map(|key| ("start-after", key)));
        let mut keys = Vec::new();
        let is_last = self.read_pages(&query, progress, |page| {
            for object in page.contents {
                // The caller would otherwise page forever, or delete another prefix's objects.
                if !object.key.starts_with(prefix) || Some(object.key.as_str()) <= start_after {
                    return Err(rejected(
                        "the server listed a key outside the requested range; it must support \
                         ListObjectsV2 with prefix and start-after, in key order",
                    ));
                }
                // This skips the markers that some tools create for folders.
                let key = &object.key[self.prefix.len()..];
                keys.extend(is_valid_key(key).then(|| key.to_owned()));
            }
            Ok(keys.is_empty())
        })?;
        Ok(StoreResponse::Keys(KeyPage { keys, is_last }))
    }

    fn list_top_level(&self, progress: &Progress) -> Outcome {
        let query = [("prefix", self.prefix.as_str()), ("delimiter", "/")];
        let mut keys = Vec::new();
        let is_last = self.read_pages(&query, progress, |page| {
            let names = (page.common_prefixes.iter())
                .filter_map(|it| it.prefix.strip_prefix(&self.prefix)?.strip_suffix('/'));
            keys.extend(names.filter(|it| is_valid_key(it)).map(str::to_owned));
            Ok(true)
        })?;
        keys.sort_unstable();
        keys.dedup();
        Ok(StoreResponse::Keys(KeyPage { keys, is_last }))
    }
}
