//! Reports disk calls to the simulator, which may crash the host in the call.
//!
//! A disk can be shared between threads, but the simulator's state cannot. The callbacks therefore stay on
//! the simulator's thread, and calls from other threads are not reported.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};

/// The kind of a mutating disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskOperation {
    Write,
    Sync,
    Rename,
}

/// A callback before each operation, with the file name. Returns whether the host crashes in that call.
type DiskCallback = Box<dyn Fn(DiskOperation, &str) -> bool>;

thread_local! {
    static CALLBACKS: RefCell<BTreeMap<u64, DiskCallback>> = const { RefCell::new(BTreeMap::new()) };
    /// Is called at the moment when a crash interrupts a disk call of this thread. It must not use the disk.
    pub(crate) static ON_CRASH: Cell<fn()> = const { Cell::new(|| {}) };
}

/// Keeps a callback registered on this thread.
pub(crate) struct ObserverGuard {
    pub(super) id: u64,
    not_send: PhantomData<DiskCallback>,
}

impl ObserverGuard {
    pub(super) fn new(callback: DiskCallback) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        CALLBACKS.with_borrow_mut(|callbacks| callbacks.insert(id, callback));
        ObserverGuard { id, not_send: PhantomData }
    }
}

impl Drop for ObserverGuard {
    fn drop(&mut self) {
        // This fails only while the thread ends, which drops the callbacks anyway.
        let _ = CALLBACKS.try_with(|callbacks| callbacks.borrow_mut().remove(&self.id));
    }
}

/// Calls the observer `id`. Returns whether the host crashes.
pub(super) fn notify(id: u64, operation: DiskOperation, file: &str) -> bool {
    let crashes = CALLBACKS.try_with(|all| all.borrow().get(&id).is_some_and(|call| call(operation, file)));
    crashes == Ok(true)
}
