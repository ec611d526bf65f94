//! Tells the gateways which QoS 0 messages must go through the log, because a
//! [recording subscription](crate::message::recording) matches them.

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::shard::ShardState;
use crate::topic::TopicFilter;

/// A gateway compares each QoS 0 message with all filters. Beyond this many, it logs every message instead.
const FILTERS_MAX: usize = 64;

impl ShardLeader {
    /// Sends the filters to all connected nodes, unless this leader has already sent the same ones.
    pub(crate) fn announce_recorded_filters(&mut self, cx: &mut LeaderContext<'_>) {
        let is_current = self.recorded_filters.as_ref().is_some_and(|sent| sent.iter().eq(listed(cx.state)));
        if is_current {
            return;
        }
        self.recorded_filters = Some(listed(cx.state).cloned().collect());
        for &to in cx.linked {
            cx.out.extend(self.recorded_filters_frame().map(|frame| OutgoingFrame { to, frame }));
        }
    }

    /// The last announcement of the filters, to be repeated on a new link.
    pub(crate) fn recorded_filters_frame(&self) -> Option<Frame> {
        let sent = self.recorded_filters.as_ref()?;
        let filters = (sent.len() <= FILTERS_MAX).then(|| sent.clone());
        Some(Frame::RecordedFilters { shard: self.shard, term: self.term, filters })
    }
}

/// The recorded filters, up to the first that exceeds the limit.
fn listed(state: &ShardState) -> impl Iterator<Item = &TopicFilter> {
    state.recorded_filters().take(FILTERS_MAX + 1)
}
