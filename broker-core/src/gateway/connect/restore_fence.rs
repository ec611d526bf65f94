//! Refuses clients before and during a restore, whose target must stay empty.

use super::refusal::ConnRefusal;
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::replication::{Committed, Receipt, ResponseKind};

const AWAITING: &str =
    "this node waits for a restore; run `quorate restore`, or unset `admin.await_restore` and restart";
const RESTORING: &str = "a backup is being restored; if `quorate restore` was interrupted, run it again";

impl Gateway {
    /// Sets whether all clients are refused because a restore is expected.
    pub(crate) fn set_awaiting_restore(&mut self, is_awaiting: bool) {
        self.admission.awaits_restore = is_awaiting;
    }

    /// The reason why a restore makes the node unready. `is_restoring` is true if a local replica is
    /// loading a backup.
    pub(crate) fn restore_refusal(&self, is_restoring: bool) -> Option<&'static str> {
        is_restoring.then_some(RESTORING).or(self.admission.awaits_restore.then_some(AWAITING))
    }

    /// Refuses a CONNECT while a restore is expected. This precedes authentication, because the
    /// client's user may exist only in the backup.
    pub(super) fn check_not_awaiting_restore(&self) -> Result<(), ConnRefusal> {
        if self.admission.awaits_restore {
            return Err(ConnRefusal::connect(ReasonCode::ServerUnavailable, AWAITING));
        }
        Ok(())
    }

    /// Refuses a CONNECT because a backup is being loaded.
    pub(crate) fn refuse_during_restore(&mut self, receipt: Receipt, committed: Committed) {
        let id = receipt.conn();
        assert_eq!(
            receipt.spend(committed),
            ResponseKind::ConnAck,
            "the response to an attach must be CONNACK"
        );
        self.set_will_in_doubt(id, false);
        self.close_unavailable(id, RESTORING);
    }
}
