//! The contract of every store, and the harness for the tests of the real stores.

mod directory;
mod lanes;

use std::ops::Range;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ringlog_config::{StoreLocation, StoreSettings};

use super::lanes::Outcome;
use super::{KeyPage, Lane, ObjectStore, StoreError, StoreErrorKind, StoreRequest, StoreResponse};
use crate::{Reactor, ReactorOptions, Shards};

/// The limit for anything that must happen.
pub(super) const DEADLINE: Duration = Duration::from_secs(60);

pub(super) fn settings(location: StoreLocation) -> StoreSettings {
    StoreSettings {
        location,
        endpoint: None,
        region: None,
        path_style: None,
        access_key_id: None,
        secret_access_key: None,
        ca_file: None,
        uses_instance_role: false,
        encryption: None,
        kms_key_id: None,
        storage_class: None,
        sends_checksum: true,
        request_timeout: DEADLINE,
        reader_threads: 2,
        copier_threads: 2,
        metadata_threads: 2,
    }
}

/// Starts `body` on a real reactor that is pinned to one CPU.
fn start_reactor<F: Future<Output = ()> + 'static>(
    body: impl Fn(Reactor) -> F + Clone + Send + 'static,
) -> Shards<()> {
    let options = ReactorOptions {
        shard_count: 1,
        cpus: crate::allowed_cpus()[..1].to_vec(),
        ..ReactorOptions::default()
    };
    crate::start(options, body).unwrap()
}

/// Blocking access to a store, through a reactor that ends when this is dropped.
pub(super) struct Caller {
    pub(super) url: String,
    calls: Sender<(StoreRequest, Sender<Outcome>)>,
}

impl Caller {
    pub(super) fn new(store: ObjectStore) -> Caller {
        let (url, (calls, receiver)) = (store.url().to_owned(), channel());
        let (caller, receiver) = (Caller { url, calls }, Arc::new(Mutex::new(receiver)));
        let _detached = start_reactor(move |reactor| {
            let (store, receiver) = (Arc::clone(&store), Arc::clone(&receiver));
            let next = move || receiver.lock().unwrap().recv();
            async move {
                while let Ok((request, reply)) = next() {
                    let outcome = store.call(&reactor, Lane::Metadata, request).await;
                    reply.send(outcome).unwrap();
                }
            }
        });
        caller
    }

    fn call(&self, request: StoreRequest) -> Outcome {
        let (reply, outcome) = channel();
        self.calls.send((request, reply)).unwrap();
        outcome.recv().unwrap()
    }

    fn bytes(&self, request: StoreRequest) -> Result<Bytes, StoreError> {
        match self.call(request)? {
            StoreResponse::Bytes(bytes) => Ok(bytes),
            other => panic!("{other:?}"),
        }
    }

    fn page(&self, request: StoreRequest) -> Result<KeyPage, StoreError> {
        match self.call(request)? {
            StoreResponse::Keys(page) => Ok(page),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn put(&self, key: &str, chunks: &[&[u8]]) -> Result<(), StoreError> {
        let chunks = chunks.iter().map(|it| Bytes::copy_from_slice(it)).collect();
        let key = key.to_owned();
        self.call(StoreRequest::Put { key, chunks }).map(drop)
    }

    pub(super) fn get(&self, key: &str, size_max: usize) -> Result<Bytes, StoreError> {
        let key = key.to_owned();
        self.bytes(StoreRequest::Get { key, size_max })
    }

    pub(super) fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let key = key.to_owned();
        self.bytes(StoreRequest::GetRange { key, range })
    }

    pub(super) fn list(&self, prefix: &str, after: Option<&str>) -> Result<KeyPage, StoreError> {
        self.page(StoreRequest::List {
            prefix: prefix.to_owned(),
            start_after: after.map(str::to_owned),
        })
    }

    pub(super) fn list_all(&self, prefix: &str, start_after: Option<&str>) -> Vec<String> {
        let mut keys: Vec<String> = Vec::new();
        for _ in 0..100 {
            let after = keys.last().map(String::as_str).or(start_after);
            let page = self.list(prefix, after).unwrap();
            assert!(page.is_last || !page.keys.is_empty());
            keys.extend(page.keys);
            if page.is_last {
                return keys;
            }
        }
        panic!("the listing does not end: {keys:?}");
    }

    pub(super) fn top_level(&self) -> Result<Vec<String>, StoreError> {
        let page = self.page(StoreRequest::ListTopLevel)?;
        assert!(page.is_last);
        Ok(page.keys)
    }

    pub(super) fn delete(&self, keys: &[&str]) -> Result<(), StoreError> {
        let keys = keys.iter().map(|&key| key.to_owned()).collect();
        self.call(StoreRequest::Delete { keys }).map(drop)
    }
}

/// Returns the message, which must contain `expected`.
#[track_caller]
pub(super) fn assert_fails<T>(
    result: Result<T, StoreError>,
    kind: StoreErrorKind,
    expected: &str,
) -> String {
    let error = result.err().expect("the request must fail");
    assert_eq!(error.kind, kind, "{error}");
    assert!(error.message.contains(expected), "{error}");
    error.message
}

/// Checks the contract of the interface on an empty store.
pub(super) fn assert_conforms(store: &Caller) {
    assert!(store.top_level().unwrap().is_empty());
    assert!(store.list_all("t/", None).is_empty());
    store.delete(&["t/missing"]).unwrap();
    store.delete(&[]).unwrap();
    assert_objects_conform(store);
    assert_listings_conform(store);
    for key in ["../outside", "/absolute", "t//a", "t/./a", ""] {
        let rejected = StoreErrorKind::Rejected;
        assert_fails(store.put(key, &[]), rejected, "component");
        assert_fails(store.get(key, 1), rejected, "component");
        assert_fails(store.delete(&[key]), rejected, "component");
        assert_fails(store.list(&format!("{key}/"), None), rejected, "component");
    }
}

fn assert_objects_conform(store: &Caller) {
    use StoreErrorKind::{Corrupt, NotFound};
    let mut large = vec![0; 600_000];
    fastrand::Rng::with_seed(1).fill(&mut large);
    let (key, empty) = ("t/0/a b+c%20&<é>.log", "t/0/empty");
    let chunks = [&[], &large[..7], &[], &large[7..400_000], &large[400_000..]];
    store.put(key, &chunks).unwrap();
    assert!(store.get(key, 600_000).unwrap() == large);
    assert_fails(store.get(key, 599_999), Corrupt, "599999 bytes");
    for range in [0..1, 5..500_000, 599_999..600_000, 0..600_000] {
        let read = store.get_range(key, range.start as u64..range.end as u64);
        assert!(read.unwrap() == large[range]);
    }
    assert_fails(store.get_range(key, 9..600_001), Corrupt, "600000 bytes");
    assert_fails(store.get_range(key, 600_000..600_001), Corrupt, key);

    store.put(key, &[b"replaced"]).unwrap();
    assert_eq!(store.get(key, 100).unwrap(), "replaced");
    store.put(empty, &[]).unwrap();
    assert_eq!(store.get(empty, 0).unwrap(), "");
    assert_fails(store.get_range(empty, 0..1), Corrupt, empty);
    assert_eq!(store.list_all("t/", None), [key, empty]);

    store.delete(&[key, "t/0/missing", empty]).unwrap();
    let url = format!("{}/{key}", store.url);
    assert_fails(store.get(key, 100), NotFound, &url);
    assert_fails(store.get_range(key, 0..1), NotFound, &url);
    assert!(store.list_all("t/", None).is_empty());
}

fn assert_listings_conform(store: &Caller) {
    // In byte order, in which "-" and "." precede "/", and "/" precedes "0".
    let keys = [
        "t/1-a/x", "t/1.b", "t/1/a/1", "t/1/a/2", "t/1/b", "t/10/a", "t/2/a", "t/A", "t/z",
    ];
    let others = ["s/a", "t.1/a", "t1/a", "u/a"];
    for key in keys.iter().rev().chain(&others) {
        store.put(key, &[]).unwrap();
    }
    assert_eq!(store.list_all("t/", None), keys);
    assert_eq!(store.list_all("t/1/", None), keys[2..5]);
    for after in keys
        .into_iter()
        .chain(["t/", "t/1", "t/1/a/", "t/3", "t/zz"])
    {
        let expected: Vec<_> = keys.into_iter().filter(|&key| key > after).collect();
        assert_eq!(store.list_all("t/", Some(after)), expected, "{after}");
    }
    assert_eq!(store.top_level().unwrap(), ["s", "t", "t.1", "t1", "u"]);
    store.delete(&keys).unwrap();
    assert!(store.list_all("t/", None).is_empty());
    assert_eq!(store.list_all("t1/", None), ["t1/a"]);
    store.delete(&others).unwrap();
}
