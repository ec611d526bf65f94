//! The `[admin]` section: the credential for changes through the HTTP API.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

section! {
    name = "admin";

    /// Administration through the HTTP API. Commands on the node's own machine
    /// use the socket `admin.sock` in the data directory, and work without this section.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct AdminOptions {
        /// A file whose first line is the admin token, for example from `openssl rand -hex 32`. It
        /// must differ from the read-only token in `monitoring.token_file`. Without it, the
        /// `[monitoring]` addresses refuse every change, also on loopback.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./admin-token\""]
        pub token_file: Option<PathBuf> = None,
        /// Refuse clients until `quorate restore` has loaded a backup, so that reconnecting devices
        /// cannot create sessions first. Set it on every node of the empty target.
        pub await_restore: bool = false,
    }
}
