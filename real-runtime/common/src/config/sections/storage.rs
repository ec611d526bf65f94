//! The `[storage]` section: the write-ahead log.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "storage";

    /// The write-ahead log.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct StorageOptions {
        /// The size of a write-ahead log segment file, in bytes, from 65536 to 4294967296; rounded
        /// up to 512-byte sectors. A larger record gets its own file.
        pub segment_bytes: u64 = 16 << 20,
        /// Maximum bytes logged before the next snapshot, or twice the size of the last snapshot if
        /// that is larger. A small state is snapshotted sooner: after four times the state size,
        /// but not before 16 MiB. The default is lowered to an eighth of the memory limit.
        pub snapshot_log_bytes: u64 = 256 << 20,
        /// Maximum time that a write may stay unsynced if no acknowledgement depends on it, in
        /// milliseconds. The default is raised to 500 for the members of a replicated cluster, because
        /// other members hold those writes too.
        pub sync_delay_max_ms: u32 = 200,
        /// Maximum bytes queued for the disk. Above this limit, reading from all clients pauses
        /// until the disk catches up.
        pub queue_bytes_max: u64 = 64 << 20,
    }
}
