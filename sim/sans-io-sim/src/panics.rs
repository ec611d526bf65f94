//! Catches panics of the code under test. They are findings, and must not end the simulator.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    /// Whether this thread is running code under test.
    static GUARDED: Cell<bool> = const { Cell::new(false) };
    /// Where the code under test last panicked.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// From now on, a panic of the code under test is reported with its place, and not printed. Other
/// panics are printed as before.
pub fn listen() {
    static LISTENS: Once = Once::new();
    LISTENS.call_once(|| {
        let usual = take_hook();
        set_hook(Box::new(move |panic| match GUARDED.get() {
            true => PLACE.set(panic.location().map(ToString::to_string)),
            false => usual(panic),
        }));
    });
}

/// Runs code under test.
///
/// # Errors
/// The panic message, if it panics.
pub fn guarded<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    GUARDED.set(true);
    let result = catch_unwind(AssertUnwindSafe(code));
    GUARDED.set(false);
    result.map_err(|payload| {
        let words = payload.downcast_ref::<String>().cloned();
        let words = words.or_else(|| payload.downcast_ref::<&str>().map(|words| (*words).to_owned()));
        let words = words.unwrap_or_else(|| "a panic without words".to_owned());
        PLACE.take().map_or_else(|| words.clone(), |place| format!("{words}, at {place}"))
    })
}
