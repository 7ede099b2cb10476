//! Lets the partitions of a shard share requests whose result is the same for all of them.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_io::Semaphore;

/// Runs one request for each key at a time. Callers that arrive meanwhile share the next one, so no
/// result is older than its call.
pub(super) struct SharedRequests<K, T>(RefCell<BTreeMap<K, Rc<Queue<T>>>>);

struct Queue<T> {
    running: Semaphore,
    next: RefCell<Rc<OnceCell<T>>>,
}

impl<K: Ord + Copy, T: Clone> SharedRequests<K, T> {
    pub(super) fn new() -> Self {
        SharedRequests(RefCell::default())
    }

    pub(super) async fn run(&self, key: K, request: impl Future<Output = T>) -> T {
        let queue = Rc::clone(self.0.borrow_mut().entry(key).or_insert_with(|| {
            Rc::new(Queue {
                running: Semaphore::new(1),
                next: RefCell::default(),
            })
        }));
        let shared = Rc::clone(&queue.next.borrow());
        let _permit = queue.running.acquire(1).await;
        let result = match shared.get() {
            Some(result) => result,
            None => {
                queue.next.take();
                let result = request.await;
                shared.get_or_init(|| result)
            }
        };
        // Only the map and this call still have the queue.
        if Rc::strong_count(&queue) == 2 {
            self.0.borrow_mut().remove(&key);
        }
        result.clone()
    }
}
