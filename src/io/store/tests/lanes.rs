//! The thread pools, with a store that hangs on request.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::future::poll_once;
use nix::libc;
use nix::sched::sched_getaffinity;
use nix::unistd::Pid;

use super::{Caller, DEADLINE, assert_fails, start_reactor};
use crate::Reactor;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::lanes::{BlockingStore, LaneLimits, Lanes, Outcome, QUEUED_REQUESTS_MAX};
use crate::store::progress::Progress;
use crate::store::{Lane, ObjectStore, StoreRequest, StoreResponse};

/// What a request observed on its thread.
#[derive(Debug)]
struct Execution {
    key: String,
    thread_name: String,
    is_pinned: bool,
    nice: i32,
}

/// Reports each request, and holds those for the key "hang" until `release` has a message.
struct Probe {
    executions: Sender<Execution>,
    release: Mutex<Receiver<()>>,
}

#[derive(Clone)]
struct Rig {
    store: ObjectStore,
    executions: Arc<Mutex<Receiver<Execution>>>,
    release: Sender<()>,
}

impl BlockingStore for Probe {
    fn execute(&self, request: &StoreRequest, _progress: &Progress) -> Outcome {
        let StoreRequest::Get { key, .. } = request else {
            panic!("{request:?}");
        };
        let cpus = |thread| sched_getaffinity(thread).unwrap();
        let _ = self.executions.send(Execution {
            key: key.clone(),
            thread_name: std::thread::current().name().unwrap().to_owned(),
            is_pinned: cpus(Pid::from_raw(0)) != cpus(Pid::this()),
            // SAFETY: it takes and returns numbers.
            nice: unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) },
        });
        if key == "hang" {
            let _ = self.release.lock().unwrap().recv();
        }
        Ok(StoreResponse::Done)
    }
}

impl Rig {
    fn new(thread_count: usize, call_timeout: Duration) -> Rig {
        let ((sender, executions), (release, receiver)) = (channel(), channel());
        let probe = Probe {
            executions: sender,
            release: Mutex::new(receiver),
        };
        let limits = LaneLimits {
            reader_threads: thread_count,
            copier_threads: thread_count,
            metadata_threads: thread_count,
            call_timeout,
        };
        Rig {
            store: Arc::new(Lanes::new("probe:".to_owned(), Arc::new(probe), limits)),
            executions: Arc::new(Mutex::new(executions)),
            release,
        }
    }

    fn next(&self) -> Execution {
        let executions = self.executions.lock().unwrap();
        executions.recv_timeout(DEADLINE).unwrap()
    }
}

fn on_reactor<F: Future<Output = ()> + 'static>(
    body: impl Fn(Reactor) -> F + Clone + Send + 'static,
) {
    start_reactor(body).join().remove(0).unwrap();
}

fn get(key: &str) -> StoreRequest {
    let key = key.to_owned();
    StoreRequest::Get { key, size_max: 0 }
}

#[test]
fn hung_uploads_delay_no_other_lane_and_threads_are_not_pinned() {
    let rig = Rig::new(2, DEADLINE);
    on_reactor(move |reactor| {
        let rig = rig.clone();
        async move {
            let mut uploads = [(); 2].map(|()| rig.store.call(&reactor, Lane::Copy, get("hang")));
            for upload in &mut uploads {
                assert!(poll_once(upload).await.is_none());
            }
            let copies = [rig.next(), rig.next()];
            for (lane, name) in [
                (Lane::Read, "store-read"),
                (Lane::Metadata, "store-metadata"),
            ] {
                rig.store.call(&reactor, lane, get("a")).await.unwrap();
                let other = rig.next();
                assert_eq!((&*other.thread_name, other.is_pinned), (name, false));
                for copy in &copies {
                    assert_eq!((&*copy.thread_name, copy.is_pinned), ("store-copy", false));
                    assert_eq!(copy.nice, (other.nice + 10).min(19));
                }
            }
        }
    });
}

#[test]
fn queue_is_bounded_and_dropped_requests_are_skipped() {
    let rig = Rig::new(1, DEADLINE);
    on_reactor(move |reactor| {
        let rig = rig.clone();
        async move {
            let call = |key| rig.store.call(&reactor, Lane::Read, get(key));
            let mut hung = call("hang");
            assert!(poll_once(&mut hung).await.is_none());
            assert_eq!(rig.next().key, "hang");
            let mut queued: Vec<_> = (0..QUEUED_REQUESTS_MAX).map(|_| call("dropped")).collect();
            for request in &mut queued {
                assert!(poll_once(request).await.is_none());
            }
            assert_fails(call("excess").await, Unavailable, "already waiting");
            drop(queued);
            rig.release.send(()).unwrap();
            hung.await.unwrap();
            call("last").await.unwrap();
            assert_eq!(rig.next().key, "last");
        }
    });
}

#[test]
fn call_times_out_while_its_thread_hangs() {
    let rig = Rig::new(1, Duration::from_millis(20));
    let expected = "cannot read probe:/hang: no response within 20 ms";
    assert_fails(Caller::new(rig.store).get("hang", 0), Unavailable, expected);
}

#[test]
fn thread_outlives_the_reactor_that_it_must_wake() {
    let rig = Rig::new(1, DEADLINE);
    let store = Arc::clone(&rig.store);
    on_reactor(move |reactor| {
        let mut hung = store.call(&reactor, Lane::Metadata, get("hang"));
        async move {
            assert!(poll_once(&mut hung).await.is_none());
            // The request keeps the waker of a task that ends.
            std::mem::forget(hung);
        }
    });
    assert_eq!(rig.next().key, "hang");
    rig.release.send(()).unwrap();
    Caller::new(Arc::clone(&rig.store)).call(get("a")).unwrap();
    assert_eq!(rig.next().key, "a");
}
