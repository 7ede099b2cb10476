//! The directory store.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ringlog_config::StoreLocation;

use super::{Caller, DEADLINE, assert_conforms, assert_fails, settings};
use crate::store::StoreErrorKind::{NotFound, Unavailable};
use crate::store::directory::{DirectoryStore, TEMPORARY_PREFIX};
use crate::store::lanes::{BlockingStore, LaneLimits, Lanes};
use crate::store::progress::Progress;
use crate::store::{StoreRequest, open};

fn store_in(root: &Path) -> Caller {
    Caller::new(open(&settings(StoreLocation::Directory(root.to_owned()))))
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

#[test]
fn conforms_and_leaves_no_empty_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path().join("not/yet/there");
    let mut store = DirectoryStore::new(root.clone());
    store.page_keys_max = 3;
    let limits = LaneLimits {
        reader_threads: 1,
        copier_threads: 1,
        metadata_threads: 1,
        call_timeout: DEADLINE,
    };
    let lanes = Lanes::new("file://root".to_owned(), Arc::new(store), limits);
    assert_conforms(&Caller::new(Arc::new(lanes)));
    assert_eq!(names_in(&root), [""; 0]);
}

#[test]
fn missing_root_is_an_outage_and_is_not_recreated() {
    let temporary = tempfile::tempdir().unwrap();
    let (root, moved) = (temporary.path().join("a"), temporary.path().join("b"));
    let store = store_in(&root);
    assert_eq!(store.url, format!("file://{}", root.display()));
    assert_fails(store.get("t/a", 1), Unavailable, "there is no directory");
    assert!(!root.exists());
    store.put("t/a", &[b"1"]).unwrap();
    assert_fails(store.get("t/a/b", 1), NotFound, "does not exist");
    assert_fails(store.get("t", 1), NotFound, "does not exist");

    fs::rename(&root, &moved).unwrap();
    assert_fails(store.get("t/a", 1), Unavailable, "mount");
    assert_fails(store.put("t/b", &[]), Unavailable, "mount");
    assert_fails(store.list("t/", None), Unavailable, "mount");
    assert_fails(store.top_level(), Unavailable, "mount");
    assert_fails(store.delete(&["t/a"]), Unavailable, "mount");
    fs::rename(&moved, &root).unwrap();
    assert_eq!(store.get("t/a", 1).unwrap(), "1");
}

#[test]
fn temporary_files_are_invisible_and_only_stale_ones_are_removed() {
    let root = tempfile::tempdir().unwrap();
    let [stale, fresh] = ["stale", "fresh"].map(|name| format!("{TEMPORARY_PREFIX}{name}"));
    for (name, age_hours) in [(&*stale, 2), (&*fresh, 0), ("notes", 2)] {
        let file = File::create(root.path().join(name)).unwrap();
        let modified = SystemTime::now() - Duration::from_hours(age_hours);
        file.set_modified(modified).unwrap();
    }
    let store = store_in(root.path());
    store.put("t/a", &[]).unwrap();
    assert_fails(store.put("t/a/b", &[b"1"]), Unavailable, "cannot write");
    assert_eq!(store.top_level().unwrap(), ["t"]);
    assert_eq!(names_in(root.path()), [&*fresh, "notes", "t"]);
}

#[test]
fn puts_succeed_while_other_brokers_remove_their_directory() {
    let root = tempfile::tempdir().unwrap();
    let churn = |broker: usize| {
        let store = DirectoryStore::new(root.path().to_owned());
        let key = format!("t/0/segments/{broker}");
        let requests = [
            StoreRequest::Put {
                key: key.clone(),
                chunks: vec![Bytes::from("1")],
            },
            StoreRequest::Get {
                key: key.clone(),
                size_max: 1,
            },
            StoreRequest::Delete { keys: vec![key] },
            StoreRequest::List {
                prefix: "t/".to_owned(),
                start_after: None,
            },
        ];
        for request in requests.iter().cycle().take(200) {
            store
                .execute(request, &Progress::new(Arc::default()))
                .unwrap();
        }
    };
    std::thread::scope(|scope| {
        for broker in 0..3 {
            scope.spawn(move || churn(broker));
        }
    });
    assert_eq!(names_in(root.path()), [""; 0]);
}
