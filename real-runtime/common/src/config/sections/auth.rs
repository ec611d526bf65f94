//! The `[auth]` section: limits on password checks.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "auth";

    /// Password verification, which is deliberately slow.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct AuthOptions {
        /// Maximum concurrent password checks; each check takes 19 MiB and tens of milliseconds of
        /// CPU time. From 1 to 1024.
        pub checks_at_once_max: u16 = 2,
        /// Maximum clients waiting for a password check; further clients are refused with 0x88
        /// (v3.1.1: 0x03).
        pub checks_waiting_max: u32 = 1_000,
    }
}
