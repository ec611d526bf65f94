//! Records the true state of the run, against which the notifications are judged.

use super::{AlertDriver, record};
use crate::context::{BrokerTimeScheduler as _, SimContext, SimEvent};
use crate::history::{AlertEvent, AlertFact};
use crate::scenario::{ALERT_DEADLINE_S, ALERT_SECOND, AlertFault, FaultKind};
use broker_core::time::Instant;
use std::collections::BTreeSet;

impl AlertDriver {
    /// Records the changed facts, and does so again after a second.
    pub(in crate::system) fn sample(&mut self, context: &mut SimContext) {
        self.record_facts(context);
        context.schedule_in(ALERT_SECOND, SimEvent::AlertSample);
    }

    /// Whether the facts have been unchanged for so long that all alerts can be judged.
    pub(in crate::system) fn is_settled(&self, now: Instant) -> bool {
        self.nodes.is_empty() || now > self.changed_at + ALERT_SECOND * (ALERT_DEADLINE_S + 2)
    }

    pub(super) fn record_facts(&mut self, context: &mut SimContext) {
        for own in &mut self.nodes {
            if std::mem::take(&mut own.has_stopped) && own.is_unsaved {
                record(context, AlertEvent::TableLost(own.id));
            }
        }
        let (now, facts) = (context.core_now(), self.current_facts(context.core_now()));
        for fact in facts.symmetric_difference(&self.facts) {
            record(context, AlertEvent::Changed(*fact, facts.contains(fact)));
            self.changed_at = now;
        }
        self.facts = facts;
    }

    fn current_facts(&self, now: Instant) -> BTreeSet<AlertFact> {
        // Ticks and probes come once a second.
        let is_recent = |at: Instant| now < at + ALERT_SECOND * 2;
        let mut facts = BTreeSet::new();
        for own in &self.nodes {
            let node = own.id;
            facts.extend(
                own.process.iter().filter(|it| is_recent(it.ticked_at)).map(|_| AlertFact::Running(node)),
            );
            facts.extend(own.members.iter().chain([&node]).map(|member| AlertFact::Member(node, *member)));
            facts.extend(self.causes(node).map(|subject| AlertFact::Cause(node, subject)));
            facts.extend(self.faults_of(node).filter_map(|kind| match kind {
                FaultKind::Alert { fault: AlertFault::DestinationDown, .. } => {
                    Some(AlertFact::DestinationDown(node))
                }
                FaultKind::Alert {
                    fault: AlertFault::DestinationSlow { .. } | AlertFault::LostReply,
                    ..
                } => Some(AlertFact::DestinationDegraded(node)),
                _ => None,
            }));
        }
        let links = self.probed_at.iter().filter(|(_, at)| is_recent(**at));
        facts.extend(links.map(|((from, to), _)| AlertFact::Link(*from, *to)));
        facts
    }
}
