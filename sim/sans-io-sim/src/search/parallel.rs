//! Executes many runs on several threads, and returns the results in order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

/// Calls `perform` for each of `items` on `jobs` threads, and returns the results keyed by item index.
/// Results after the first one for which `last` is true are dropped. No further item is started once
/// `goes_on` returns false. `done` is called with each result as soon as it is available, in no particular
/// order.
pub fn in_order<T: Sync, R: Send>(
    items: &[T],
    jobs: usize,
    perform: impl Fn(&T) -> R + Sync,
    goes_on: impl Fn() -> bool + Sync,
    last: impl Fn(&R) -> bool + Sync,
    mut done: impl FnMut(&R),
) -> BTreeMap<usize, R> {
    let next = AtomicUsize::new(0);
    // The exclusive end of the items to run, lowered when a result satisfies `last`. Threads take indexes in
    // order, so all items before the lowered end still run.
    let end = AtomicUsize::new(items.len());
    let (sender, receiver) = mpsc::channel();
    let mut results: BTreeMap<usize, R> = BTreeMap::new();
    std::thread::scope(|scope| {
        for _ in 0..jobs.clamp(1, items.len().max(1)) {
            let (sender, next, end) = (sender.clone(), &next, &end);
            let (last, perform, goes_on) = (&last, &perform, &goes_on);
            scope.spawn(move || {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= end.load(Ordering::Relaxed) || !goes_on() {
                        return;
                    }
                    let result = perform(&items[index]);
                    if last(&result) {
                        end.fetch_min(index + 1, Ordering::Relaxed);
                    }
                    // The receiver is gone if `done` has panicked.
                    if sender.send((index, result)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (index, result) in receiver {
            done(&result);
            results.insert(index, result);
        }
    });
    results.split_off(&end.into_inner());
    results
}
