//! The identifier of one connection to a session.

use crate::base::ids::{Epoch, Incarnation};
use serde::{Deserialize, Serialize};

/// Identifies one connection to a session, and acts as a fencing token: requests with a lower epoch
/// than the session's are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attachment {
    /// The unique ID of the session.
    pub incarnation: Incarnation,
    /// The connection's epoch, which increases each time a client connects to the session.
    pub epoch: Epoch,
}
