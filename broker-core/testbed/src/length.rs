//! Selects between the short tests of `cargo test` and the full ones of `ci/full`.

/// Whether the full campaigns were requested.
#[expect(clippy::disallowed_methods, reason = "it selects how many seeds run, and changes no run")]
pub fn is_full() -> bool {
    match std::env::var("QUORATE_CAMPAIGN").as_deref() {
        Ok("full") => true,
        Ok("short") | Err(_) => false,
        Ok(other) => panic!("QUORATE_CAMPAIGN is {other:?}; set it to \"short\" or \"full\""),
    }
}

/// `full` if the full campaigns were requested, and otherwise `short`.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if is_full() { full } else { short }
}
