//! The `[net]` section: socket timeouts and I/O threads.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "net";

    /// Socket I/O.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct NetOptions {
        /// Timeout for flushing pending output to a connection that is being closed, in
        /// milliseconds.
        pub close_timeout_ms: u32 = 5_000,
        /// Timeout for flushing pending output to clients at shutdown, in milliseconds. Pending
        /// disk writes complete even after this timeout.
        pub shutdown_timeout_ms: u32 = 10_000,
        /// Maximum additional threads for client socket I/O, limited to the number of additional
        /// cores. They serve new TLS connections, and other sockets while the node needs more than one
        /// core. With 0 a single thread does all the work.
        pub io_threads_max: u16 = 3,
    }
}
