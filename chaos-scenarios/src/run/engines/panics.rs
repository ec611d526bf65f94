//! Records panics of the system under test. A panic ends only its own task and would otherwise go unnoticed.

use std::sync::{Mutex, PoisonError};

static FIRST: Mutex<Option<String>> = Mutex::new(None);

/// Records the first panic from now on.
pub(super) fn install_hook() {
    take();
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        FIRST.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| panic.to_string());
    }));
}

/// Takes the message of the first panic since the last call.
pub(super) fn take() -> Option<String> {
    FIRST.lock().unwrap_or_else(PoisonError::into_inner).take()
}
