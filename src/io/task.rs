//! The handle of a spawned task.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use pin_project_lite::pin_project;

/// A future that is compiled once, where it is made. An `async fn` is compiled again in each crate
/// that awaits it, and enlarges its caller's future, so large and rare ones return this.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The result of a spawned task, to be awaited. Dropping it detaches the task, it never cancels.
#[must_use = "await it, or call detach()"]
pub struct Task<T> {
    slot: Rc<Slot<T>>,
}

struct Slot<T> {
    state: RefCell<State<T>>,
}

enum State<T> {
    Running(Option<Waker>),
    Finished(T),
    Taken,
}

pin_project! {
    /// The future that an executor runs. An `async` block would hold the future twice and copy it,
    /// and some have kilobytes.
    struct Body<F: Future> {
        #[pin]
        future: Option<F>,
        slot: Rc<Slot<F::Output>>,
    }
}

impl<F: Future> Future for Body<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut body = self.project();
        let future = body.future.as_mut().as_pin_mut();
        let value = ready!(future.expect("a task ends once").poll(cx));
        // Free the future's resources before its completion is visible.
        body.future.set(None);
        body.slot.complete(value);
        Poll::Ready(())
    }
}

impl<T> Task<T> {
    /// Returns a future's handle, and the body that an executor must run for it.
    pub(crate) fn of(
        future: impl Future<Output = T>,
    ) -> (Task<T>, Pin<Box<impl Future<Output = ()>>>) {
        let slot = Rc::new(Slot {
            state: RefCell::new(State::Running(None)),
        });
        let body = Box::pin(Body {
            future: Some(future),
            slot: Rc::clone(&slot),
        });
        (Task { slot }, body)
    }

    /// Lets the task run on its own.
    pub fn detach(self) {}

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        !matches!(*self.slot.state.borrow(), State::Running(_))
    }
}

impl<T> Slot<T> {
    fn complete(&self, value: T) {
        let before = self.state.replace(State::Finished(value));
        if let State::Running(Some(waker)) = before {
            waker.wake();
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let mut state = self.slot.state.borrow_mut();
        match std::mem::replace(&mut *state, State::Taken) {
            State::Finished(value) => Poll::Ready(value),
            State::Running(_) => {
                *state = State::Running(Some(cx.waker().clone()));
                Poll::Pending
            }
            State::Taken => panic!("a task was awaited after it had given its result"),
        }
    }
}
