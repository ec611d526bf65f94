//! Starts the operations that clients must not notice, and interrupts them at one of the core's markers. The next
//! operation of a script then lands inside the transition.

use broker_core::Broker as _;
use broker_core::Input;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::admin::{AdminApi as _, AdminCommand, SettingsChange};
use broker_core::internal::backup::BackupRequest;
use broker_core::internal::markers::{self, BuggifyPoint, Marker, SimulationHooks};
use broker_core::membership::{Member, MemberChange};
use broker_core::time::Duration;
use proptest::prelude::{Just, Strategy, prop_oneof};
use quorate_testbed::Testbed;
use std::cell::Cell;
use std::rc::Rc;

/// The longest time for which a transition runs before it is interrupted.
pub(super) const WINDOW: Duration = Duration::from_millis(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransitionKind {
    /// Lets the earlier transitions go on.
    Continue,
    MoveLeader,
    /// Adds a member, once.
    Join,
    /// Drains the spare node, or returns it to service.
    Drain,
    /// Stops the spare node, or starts it again with the newest version, which may complete a rolling upgrade.
    Restart,
    SetReplicas(u8),
    ChangeSettings,
    /// Commits the barrier of a backup.
    Backup,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Transition {
    pub(super) kind: TransitionKind,
    /// The number of markers that the nodes reach before they are interrupted.
    markers: u32,
}

pub(super) fn transition() -> impl Strategy<Value = Transition> {
    let kind = prop_oneof![
        3 => Just(TransitionKind::Continue),
        6 => Just(TransitionKind::MoveLeader),
        2 => Just(TransitionKind::Join),
        2 => Just(TransitionKind::Drain),
        3 => Just(TransitionKind::Restart),
        1 => (3..6_u8).prop_map(TransitionKind::SetReplicas),
        1 => Just(TransitionKind::ChangeSettings),
        1 => Just(TransitionKind::Backup),
    ];
    (kind, prop_oneof![3 => 1..8_u32, 1 => 8..40_u32])
        .prop_map(|(kind, markers)| Transition { kind, markers })
}

/// The operator of a cluster whose last founder, the *spare* node, has no clients.
pub(super) struct Operator {
    spare: u32,
    is_stopping: bool,
    is_drained: bool,
    requests: u64,
}

/// Counts the markers down, and asks for one transfer of leadership.
struct Interruption {
    markers: Cell<u32>,
    moves_leader: Cell<bool>,
}

impl SimulationHooks for Interruption {
    fn reach(&self, marker: Marker) {
        self.markers.set(self.markers.get().saturating_sub(1));
        self.moves_leader.set(self.moves_leader.get() && marker != Marker::LeadershipTransferStarted);
    }

    fn buggify(&self, point: BuggifyPoint) -> bool {
        point == BuggifyPoint::EarlyLeadershipTransfer && self.moves_leader.get()
    }
}

impl Operator {
    pub(super) fn new(spare: u32) -> Self {
        Operator { spare, is_stopping: false, is_drained: false, requests: 0 }
    }

    /// Starts `transition`, and leaves the nodes in its middle.
    pub(super) fn begin(&mut self, testbed: &mut Testbed, Transition { kind, markers }: Transition) {
        self.requests += 1;
        let (spare, new) = (NodeId(self.spare), NodeId(self.spare + 1));
        match kind {
            TransitionKind::Join if !testbed.running().contains(&new.0) => {
                testbed.start(new.0);
                self.change_members(
                    testbed,
                    MemberChange::Join { node: new, member: Member::plain(new, "") },
                );
            }
            TransitionKind::Continue | TransitionKind::MoveLeader | TransitionKind::Join => {}
            TransitionKind::Drain => {
                self.is_drained = !self.is_drained;
                let change = if self.is_drained { MemberChange::Drain } else { MemberChange::Serve };
                self.change_members(testbed, change(spare));
            }
            TransitionKind::Restart if testbed.running().contains(&spare.0) => {
                self.is_stopping = true;
                testbed.input(spare.0, Input::Shutdown);
            }
            TransitionKind::Restart => testbed.start(spare.0),
            TransitionKind::SetReplicas(count) => self.change_members(testbed, MemberChange::Replicas(count)),
            TransitionKind::ChangeSettings => {
                let entries = vec![("change".to_owned(), Some(self.requests.to_string().into()))];
                submit(
                    testbed,
                    AdminCommand::ChangeSettings(SettingsChange { expected_revision: None, entries }),
                );
            }
            TransitionKind::Backup => {
                submit(testbed, AdminCommand::Backup(BackupRequest::Barrier(ShardId(0))));
            }
        }
        let moves_leader = Cell::new(kind == TransitionKind::MoveLeader);
        let interruption = Rc::new(Interruption { markers: Cell::new(markers), moves_leader });
        let _installed = markers::install(interruption.clone());
        testbed.advance_until(testbed.now + WINDOW, &|| interruption.markers.get() == 0);
    }

    /// Ends the process of the spare node, if that has finished its shutdown.
    pub(super) fn reap(&mut self, testbed: &mut Testbed) {
        if self.is_stopping && testbed.node(self.spare).may_stop() {
            self.is_stopping = false;
            testbed.kill(self.spare);
        }
    }

    /// Whether the spare node is stopping or down, so that no other node may stop.
    pub(super) fn is_spare_absent(&self, testbed: &Testbed) -> bool {
        self.is_stopping || !testbed.running().contains(&self.spare)
    }

    fn change_members(&self, testbed: &mut Testbed, change: MemberChange) {
        testbed.input(1, Input::ChangeMembers { request: self.requests, change });
    }
}

fn submit(testbed: &mut Testbed, command: AdminCommand) {
    let now = testbed.now;
    testbed.node_mut(1).submit(now, command);
    testbed.input(1, Input::Wake);
}

#[cfg(test)]
mod tests {
    use super::{Duration, NodeId, Operator, Testbed, Transition, TransitionKind};
    use crate::check::fault_free::testbed;
    use broker_core::FeatureLevel;
    use quorate_testbed::{Config, NodeScheduling};
    use sim::scenario::Architecture;

    #[test]
    fn interrupted_transitions_take_effect() {
        let config = testbed::config(Architecture::Ownership { shards: 1, replicas: 3 }, 3, 1);
        let (max_level, schedule) = (FeatureLevel::OLDEST_SERVED, NodeScheduling::Shuffled);
        let (mut bed, mut operator) =
            (testbed::start(Config { max_level, schedule, ..config }), Operator::new(3));
        bed.config.max_level = FeatureLevel::NEWEST;
        testbed::restart(&mut bed, &[1, 2], max_level);
        let mut complete = |bed: &mut Testbed, kind| {
            operator.begin(bed, Transition { kind, markers: 3 });
            bed.advance(Duration::from_secs(5));
            operator.reap(bed);
        };

        complete(&mut bed, TransitionKind::Restart);
        assert_eq!((bed.running(), testbed::has_reached(&bed, FeatureLevel::NEWEST)), (vec![1, 2], false));
        complete(&mut bed, TransitionKind::Restart);
        assert!(testbed::has_reached(&bed, FeatureLevel::NEWEST));
        complete(&mut bed, TransitionKind::Join);
        assert!(bed.metadata(1).members().contains_key(&NodeId(4)));
        for kind in [
            TransitionKind::Drain,
            TransitionKind::Drain,
            TransitionKind::SetReplicas(4),
            TransitionKind::ChangeSettings,
        ] {
            let version = bed.metadata(1).version();
            complete(&mut bed, kind);
            assert!(bed.metadata(1).version() > version, "{kind:?}");
        }
    }
}
