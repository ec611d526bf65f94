//! Selects between the short tests of `cargo test` and the full ones of CI.

/// Whether the full campaigns were requested.
pub(crate) fn is_full() -> bool {
    match std::env::var("QUORATE_CAMPAIGN").as_deref() {
        Ok("full") => true,
        Ok("short") | Err(_) => false,
        Ok(other) => panic!("QUORATE_CAMPAIGN is {other:?}; set it to \"short\" or \"full\""),
    }
}

pub(crate) fn short_or_full<T>(short: T, full: T) -> T {
    if is_full() { full } else { short }
}
