//! The `[backup]` section: the scheduled backups that the node watches.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

section! {
    name = "backup";

    /// The alerts `backup_failed` and `backup_overdue`. The node takes no backups itself.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct BackupSection {
        /// The directory into which a timer on this host runs `quorate backup DIR/`, as an absolute path. The
        /// default is that of the packaged timer. A directory without any attempt raises no alert.
        pub directory: PathBuf = PathBuf::from("/var/lib/quorate-backups"),
        /// The age at which the newest backup is overdue, in hours. 0 turns both alerts off.
        pub age_hours_max: u32 = 30,
    }
}
