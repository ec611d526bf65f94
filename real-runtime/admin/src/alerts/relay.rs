//! Relays a member's alerts to a destination that is missing from that member's configuration file. The relay
//! is the responding member with the lowest ID that has the destination.

use broker_core::ids::NodeId;
use quorate_common::admin_types::node::Alert;
use quorate_node::observability::alert_routing::MemberAlerts;

/// The alerts that this node has relayed to one destination.
#[derive(Default)]
pub(super) struct RelayedAlerts {
    /// The active alerts, each with its reporter and its stage.
    active: Vec<(NodeId, Alert, u64)>,
    /// The resolutions of the last update. They can have overtaken a newer alert that another member has relayed.
    resolved: Vec<Alert>,
}

impl RelayedAlerts {
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &Alert> {
        self.active.iter().map(|(_, alert, _)| alert)
    }

    /// Takes the `members`' latest alerts and destinations, and returns the notifications that this node must
    /// relay to `destination`.
    pub(super) fn update(
        &mut self,
        own: NodeId,
        destination: &str,
        members: &[(NodeId, Option<MemberAlerts>)],
    ) -> Vec<Alert> {
        let responding = || members.iter().filter_map(|(node, member)| Some((*node, member.as_ref()?)));
        let first = responding().find(|(_, member)| member.destinations.contains(destination));
        let (mut former, mut changes) = (std::mem::take(&mut self.active), Vec::new());
        let resolved = std::mem::take(&mut self.resolved);
        for (node, member) in responding() {
            for alert in &member.reported {
                let is_same = |other: &Alert| other.is_same(alert);
                let relayed =
                    former.extract_if(.., |(_, other, _)| is_same(other)).map(|(.., stage)| stage).max();
                if member.destinations.contains(destination) || self.active().any(is_same) {
                    continue;
                }
                if relayed.is_some()
                    || resolved.iter().any(is_same)
                    || first.is_some_and(|(first, _)| first == own)
                {
                    let stage = member.stage(alert);
                    changes.extend(relayed.is_none_or(|relayed| relayed < stage).then(|| alert.clone()));
                    self.active.push((node, alert.clone(), stage));
                }
            }
        }
        for (reporter, alert, stage) in former {
            if members.iter().any(|(node, member)| *node == reporter && member.is_none()) {
                self.active.push((reporter, alert, stage));
            } else {
                self.resolved.push(alert.clone());
                changes.push(alert.resolved());
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::{Alert, MemberAlerts, NodeId, RelayedAlerts};
    use quorate_common::admin_types::node::AlertState;

    #[test]
    fn each_reminder_is_relayed_once() {
        let mut relay = RelayedAlerts::default();
        let relayed = [0, 0, 1, 1, 0, 1].map(|stage| {
            let stages = vec![(String::new(), String::new(), stage)];
            let reporter =
                MemberAlerts { reported: vec![Alert::default()], stages, ..MemberAlerts::default() };
            let own = MemberAlerts { destinations: ["email".to_owned()].into(), ..MemberAlerts::default() };
            relay.update(NodeId(2), "email", &[(NodeId(1), Some(reporter)), (NodeId(2), Some(own))]).len()
        });
        assert_eq!(relayed, [1, 0, 1, 0, 0, 1]);
    }

    #[test]
    fn a_former_relay_corrects_a_resolution_that_may_have_overtaken_the_next_alert() {
        let mut relay = RelayedAlerts::default();
        let sent = [(true, false), (false, true), (true, true)].map(|(is_reported, is_node_2_up)| {
            let reported = Vec::from_iter(is_reported.then(Alert::default));
            let reporter = MemberAlerts { reported, ..MemberAlerts::default() };
            let other = MemberAlerts { destinations: ["email".to_owned()].into(), ..MemberAlerts::default() };
            let members = [Some(reporter), is_node_2_up.then(|| other.clone()), Some(other)];
            let members = Vec::from_iter((1..).map(NodeId).zip(members));
            relay.update(NodeId(3), "email", &members).pop().map(|alert| alert.state)
        });
        assert_eq!(sent, [AlertState::Active, AlertState::Resolved, AlertState::Active].map(Some));
    }

    #[test]
    fn one_member_relays_an_alert_until_its_reporter_resolves_it_or_has_the_destination() {
        let mut relays = [RelayedAlerts::default(), RelayedAlerts::default()];
        // Node 1 lacks the alert destination. `reports` says for each member whether it reports the alert, or
        // is `None` if the member is down.
        let mut poll = |reports: [Option<bool>; 3]| {
            let member = |(node, reports): (u32, Option<bool>)| {
                let destinations = (node > 1).then(|| "email".to_owned()).into_iter().collect();
                let reported = |reports: bool| reports.then(Alert::default).into_iter().collect();
                (
                    NodeId(node),
                    reports.map(|reports| MemberAlerts {
                        destinations,
                        reported: reported(reports),
                        ..MemberAlerts::default()
                    }),
                )
            };
            let members: Vec<_> = (1..).zip(reports).map(member).collect();
            assert!(relays[1].update(NodeId(3), "email", &members).is_empty(), "node 2 is the relay");
            relays[0].update(NodeId(2), "email", &members).iter().map(|alert| alert.state).collect::<Vec<_>>()
        };
        let (yes, no) = (Some(true), Some(false));
        assert_eq!(poll([no, no, yes]), []);
        assert_eq!(poll([yes, no, no]), [AlertState::Active]);
        assert_eq!([poll([yes, no, no]), poll([None, no, no])], [[], []]);
        assert_eq!(poll([no, no, no]), [AlertState::Resolved]);
        assert_eq!(poll([yes, no, no]), [AlertState::Active]);
        assert_eq!([poll([None, yes, no]), poll([no, no, no])], [[], []], "node 2 has taken over the alert");
    }
}
