//! Between two threads: which pipes have something new for the other side. The other side is told
//! once for several pipes, and not at all while it has not looked yet.

use super::pipe::{Pipe, Side, lock};
use super::portable::Parcel;
use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// The other thread is told as soon as so many pipes have news. Otherwise it would be idle during a
/// long turn, and this one during its work afterwards.
const TOLD_AT_ONCE: usize = 16;

/// What one thread leaves for another one.
pub(super) struct Tray {
    state: Mutex<TrayState>,
}

struct TrayState {
    rung: Vec<Arc<Pipe>>,
    sockets: Vec<(Arc<Pipe>, Parcel)>,
    is_closed: bool,
    /// Wakes the other thread's [`Courier`].
    waker: Waker,
}

impl Tray {
    pub(super) fn new() -> Arc<Tray> {
        let (rung, sockets) = (Vec::new(), Vec::new());
        let state = TrayState { rung, sockets, is_closed: false, waker: Waker::noop().clone() };
        Arc::new(Tray { state: Mutex::new(state) })
    }

    /// Leaves something. Wakes the other thread only if there was nothing before: otherwise it was
    /// woken already, and has not looked yet.
    fn leave(&self, change: impl FnOnce(&mut TrayState)) {
        let mut state = lock(&self.state);
        let is_known = !state.rung.is_empty() || !state.sockets.is_empty();
        change(&mut state);
        let waker = (!is_known).then(|| state.waker.clone());
        // The other thread takes the lock first thing.
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Leaves a socket.
    pub(super) fn leave_socket(&self, pipe: Arc<Pipe>, socket: Parcel) {
        self.leave(|state| state.sockets.push((pipe, socket)));
    }

    /// Leaves the word that nothing more will come.
    pub(super) fn close(&self) {
        self.leave(|state| state.is_closed = true);
    }
}

/// One thread's end of the line to another one.
pub(super) struct Line {
    side: Side,
    to_other: Arc<Tray>,
    /// Pipes that the other side is to look at, in this round of this thread's tasks.
    told: RefCell<Vec<Arc<Pipe>>>,
    courier: RefCell<Waker>,
}

impl Line {
    pub(super) fn new(side: Side, to_other: Arc<Tray>) -> Rc<Line> {
        let (told, courier) = (RefCell::default(), RefCell::new(Waker::noop().clone()));
        Rc::new(Line { side, to_other, told, courier })
    }

    /// Has the other side look at `pipe` soon.
    pub(super) fn tell(&self, pipe: &Arc<Pipe>) {
        if !pipe.ring(self.side.other()) {
            return;
        }
        let mut told = self.told.borrow_mut();
        told.push(pipe.clone());
        if told.len() == 1 {
            self.courier.borrow().wake_by_ref();
        } else if told.len() == TOLD_AT_ONCE {
            drop(told);
            self.tell_now();
        }
    }

    /// Hands the other side all pipes that it is to look at.
    pub(super) fn tell_now(&self) {
        let mut told = self.told.borrow_mut();
        if !told.is_empty() {
            self.to_other.leave(|state| state.rung.append(&mut told));
        }
    }
}

/// The task on each side that tells the other side, and wakes those who are told something. Tasks
/// run in the order in which they were woken, so it leaves after all who have something to tell.
pub(super) struct Courier<F> {
    pub(super) line: Rc<Line>,
    pub(super) from_other: Arc<Tray>,
    /// What to do with sockets that come.
    pub(super) welcome: F,
}

impl<F: FnMut(Arc<Pipe>, Parcel) + Unpin> Future for Courier<F> {
    type Output = ();

    /// Ready when the other side has closed.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let courier = &mut *self;
        let line = &courier.line;
        if !line.courier.borrow().will_wake(context.waker()) {
            line.courier.borrow_mut().clone_from(context.waker());
        }
        let mut state = lock(&courier.from_other.state);
        if !state.waker.will_wake(context.waker()) {
            state.waker.clone_from(context.waker());
        }
        let (rung, sockets) = (std::mem::take(&mut state.rung), std::mem::take(&mut state.sockets));
        let is_closed = state.is_closed;
        drop(state);
        sockets.into_iter().for_each(|(pipe, socket)| (courier.welcome)(pipe, socket));
        rung.iter().for_each(|pipe| pipe.answer(line.side));
        line.tell_now();
        if is_closed { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line").field("side", &self.side).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Line, Pipe, Side, TOLD_AT_ONCE, Tray, lock};

    #[test]
    fn the_other_thread_has_work_before_a_long_turn_ends() {
        let tray = Tray::new();
        let line = Line::new(Side::Core, tray.clone());
        for told in 1..=3 * TOLD_AT_ONCE {
            line.tell(&Pipe::new());
            assert_eq!(lock(&tray.state).rung.len(), told - told % TOLD_AT_ONCE);
        }
    }
}
