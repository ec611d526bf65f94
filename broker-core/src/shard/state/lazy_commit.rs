//! Identifies entries that may take effect before fsync, because losing them in a crash is
//! harmless.

use super::ShardState;
use crate::base::time::WallTime;
use crate::shard::entry::Op;

impl ShardState {
    /// Whether an entry at time `at` only attaches or detaches a clean session that has no will and
    /// no queue. Only that client can observe its effect. A crash closes the connection, so the
    /// recovered state is the same whether or not the entry survived.
    pub fn is_passing(&self, op: &Op, at: WallTime) -> bool {
        // Applying any entry also processes expired deadlines, whose effects must be durable.
        if self.next_due().is_some_and(|due| due <= at.max(self.time)) {
            return false;
        }
        match op {
            Op::Attach(attach) | Op::AttachAs { attach, .. } => {
                attach.expiry_s == 0
                    && attach.will.is_none()
                    && self.incarnation_of(&attach.client_id).is_none()
            }
            Op::Detach(detach) => self.sessions.get(&detach.session.incarnation).is_some_and(|record| {
                let is_clean = !record.durable && record.expiry_s == 0 && detach.expiry_s.is_none();
                let is_empty = record.subscriptions.is_empty() && record.reached().is_empty();
                record.attachment() == detach.session && is_clean && is_empty && record.will.is_none()
            }),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Op, ShardState, WallTime};
    use crate::shard::tests::attach_as;
    use crate::shard::{Attach, Detach, Entry, Verdict};

    const NOW: WallTime = WallTime::from_millis(1_797_000_000_000);

    fn attach(client_id: &'static str, expiry_s: u32) -> Op {
        let Op::AttachAs { attach, claim } = attach_as("alice") else { unreachable!("it is one") };
        let attach = Attach { client_id: client_id.into(), expiry_s, ..*attach };
        Op::AttachAs { attach: Box::new(attach), claim }
    }

    #[test]
    fn only_stateless_clean_sessions_commit_before_fsync() {
        let mut machine = ShardState::sole();
        let detach = |session| {
            Op::Detach(Detach { session, expiry_s: None, discard_will: false, sent: Vec::new(), grace_ms: 0 })
        };
        let begin = |machine: &mut ShardState, op: Op| match machine
            .apply(&Entry { at: NOW, stamp: None, op }, &mut Vec::new())
        {
            Verdict::Attached { session, .. } => session,
            other => panic!("{other:?}"),
        };
        assert!(machine.is_passing(&attach("clean", 0), NOW));
        assert!(!machine.is_passing(&attach("durable", 300), NOW));
        let clean = begin(&mut machine, attach("clean", 0));
        assert!(machine.is_passing(&detach(clean), NOW));
        assert!(!machine.is_passing(&attach("clean", 0), NOW), "it takes a session over");
        let durable = begin(&mut machine, attach("durable", 300));
        assert!(!machine.is_passing(&detach(durable), NOW), "its expiry begins");
        machine.apply(&Entry { at: NOW, stamp: None, op: detach(durable) }, &mut Vec::new());
        assert!(machine.is_passing(&attach("other", 0), NOW));
        let later = WallTime::from_millis(NOW.as_millis() + 300_000);
        assert!(!machine.is_passing(&attach("other", 0), later), "a session expires with that entry");
    }
}
