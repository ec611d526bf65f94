//! Submits the operator's changes of the replicated settings, and checks their replication.
//!
//! Each change stores a key of its own, which proves later that the change was applied. It also overwrites or
//! removes one of a few shared keys, so that keys often return to an earlier value.

use super::BrokerSystem;
use crate::history::{EventKind, StateInvariant, StateViolation};
use crate::node::Process;
use crate::scenario::{Architecture, FaultKind, Scenario};
use crate::world_config::engine_node;
use broker_core::Durability;
use broker_core::ids::NodeId;
use broker_core::internal::admin::{Settings, SettingsChange};
use bytes::Bytes;
use sans_io_sim::Node;
use sans_io_sim::world::World;
use std::collections::BTreeMap;

const SHARED_KEYS: u64 = 3;

/// Tracks a run's changes and revisions of the replicated settings, to detect lost changes and divergence.
#[derive(Default)]
pub(super) struct SettingsOracle {
    submitted: u64,
    /// The acknowledged settings changes: the key that is unique to each change, and the acknowledged
    /// revision.
    acknowledged: Vec<(String, u64)>,
    /// The settings at each revision, with the first node that had that revision.
    revisions: BTreeMap<u64, (NodeId, Settings)>,
    /// The revision that was last checked at each node.
    checked: BTreeMap<NodeId, u64>,
    has_failed: bool,
}

impl SettingsOracle {
    fn next_change(&mut self, value_bytes: u32) -> SettingsChange {
        self.submitted += 1;
        let number = self.submitted;
        let own = (format!("change/{number}"), Some(Bytes::from(vec![b'v'; value_bytes as usize])));
        let shared = number.is_multiple_of(2).then(|| Bytes::from_static(b"set"));
        let entries = vec![own, (format!("shared/{}", number % SHARED_KEYS), shared)];
        SettingsChange { expected_revision: None, entries }
    }

    /// The keys of the acknowledged changes, and the entries of the latest revision.
    pub(super) fn for_backup(&self) -> (Vec<String>, Vec<(String, Bytes)>) {
        let latest =
            self.revisions.values().next_back().into_iter().flat_map(|(_, settings)| settings.iter());
        let entries = latest.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        (self.acknowledged.iter().map(|(key, _)| key.clone()).collect(), entries)
    }

    /// Checks the `settings` of `node`, and the changes that the node has just acknowledged.
    fn check(&mut self, node: NodeId, settings: &Settings, new: Vec<(String, u64)>) -> Result<(), String> {
        let revision = settings.revision();
        if self.checked.insert(node, revision) == Some(revision) && new.is_empty() {
            return Ok(());
        }
        let (other, known) = self.revisions.entry(revision).or_insert_with(|| (node, settings.clone()));
        if known != settings {
            return Err(format!(
                "node {other} and node {node} have different settings at revision {revision}"
            ));
        }
        let earlier = self.acknowledged.len();
        self.acknowledged.extend(new);
        for (index, (key, since)) in self.acknowledged.iter().enumerate() {
            let is_unchecked = |at: u64| index >= earlier || at == revision;
            let mut later = self.revisions.range(since..).filter(|(at, _)| is_unchecked(**at));
            if let Some((at, (holder, _))) = later.find(|(_, (_, settings))| settings.get(key).is_none()) {
                return Err(format!(
                    "node {holder} lacks the setting {key} at revision {at}; it was acknowledged at {since}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that a standalone node, which cannot lag, has every acknowledged change.
    fn check_current(&self, node: NodeId, settings: &Settings) -> Result<(), String> {
        match self.acknowledged.iter().find(|(_, since)| *since > settings.revision()) {
            Some((key, _)) => Err(format!("node {node} has lost the acknowledged setting {key}")),
            None => Ok(()),
        }
    }
}

/// Whether the nodes of `scenario` must agree on their settings, and keep every acknowledged change.
fn keeps_settings(scenario: &Scenario) -> bool {
    let loses_data = |kind: &FaultKind| {
        matches!(kind, FaultKind::BitRot { .. } | FaultKind::Wipe { .. } | FaultKind::RestoreCopy { .. })
    };
    let is_redundant_or_intact = match scenario.architecture {
        Architecture::Ownership { .. } => true,
        Architecture::Centralized => !scenario.faults.iter().any(|fault| loses_data(&fault.kind)),
        Architecture::Federated(_) => false,
    };
    is_redundant_or_intact && scenario.topology.nodes.iter().all(|node| node.durability == Durability::Sync)
}

impl BrokerSystem<'_> {
    /// Submits the settings changes of a `ChangeSettings` fault, if its node is running and belongs to the
    /// first site.
    pub(super) fn change_settings(&mut self, world: &mut World<Self>, kind: &FaultKind) {
        let FaultKind::ChangeSettings { node, count, bytes } = *kind else { return };
        let node = engine_node(self.scenario, node);
        if self.member_settings(node).is_some() && keeps_settings(self.scenario) {
            let changes = (0..count).map(|_| self.settings.next_change(bytes)).collect();
            self.with_process(world, node, |process, cx| process.change_settings(cx, changes));
        }
    }

    /// Checks the replicated settings of `node` after it has handled an event.
    pub(super) fn check_settings(&mut self, world: &mut World<Self>, node: Node) {
        if self.settings.submitted == 0 || self.settings.has_failed {
            return;
        }
        let Some(settings) = self.member_settings(node).cloned() else { return };
        let new =
            self.processes[node.0].as_deref_mut().map(Process::take_changed_settings).unwrap_or_default();
        let id = self.id(node);
        let mut result = self.settings.check(id, &settings, new);
        if !self.scenario.has_leaders() {
            result = result.and_then(|()| self.settings.check_current(id, &settings));
        }
        if let Err(message) = result {
            self.settings.has_failed = true;
            let violation = StateViolation::new(StateInvariant::MembershipAgrees, message);
            world.context.record(EventKind::StateViolation(Box::new(violation)));
        }
    }

    /// Whether all running members have the same settings revision, and it includes every acknowledged
    /// change. The run continues until then, and the state monitor reports a member that stays behind.
    pub(super) fn have_settings_converged(&self) -> bool {
        let acknowledged = self.settings.acknowledged.iter().map(|(_, revision)| *revision).max();
        let nodes = (0..self.processes.len()).map(Node);
        let members = nodes.filter(|node| self.view.metadata_versions.contains_key(&self.id(*node)));
        let revisions: Vec<u64> =
            members.filter_map(|node| Some(self.member_settings(node)?.revision())).collect();
        revisions.iter().all(|revision| *revision == revisions[0] && Some(*revision) >= acknowledged)
    }

    pub(super) fn member_settings(&self, node: Node) -> Option<&Settings> {
        self.processes[node.0].as_deref().filter(|_| self.site(node) == 0)?.settings()
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, Settings, SettingsOracle};

    #[test]
    fn lost_change_and_divergent_revision_are_reported() {
        let mut oracle = SettingsOracle::default();
        let [first, second] = [(); 2].map(|()| {
            let mut settings = Settings::default();
            settings.apply(&oracle.next_change(1)).expect("within the limit");
            settings
        });
        assert_eq!(oracle.check(NodeId(1), &first, vec![("change/1".to_owned(), 1)]), Ok(()));
        assert_eq!(oracle.check_current(NodeId(1), &first), Ok(()));
        assert!(oracle.check_current(NodeId(1), &Settings::default()).is_err());
        let divergent = oracle.check(NodeId(2), &second, Vec::new());
        assert!(divergent.is_err_and(|message| message.contains("different settings at revision 1")));
        let lost = oracle.check(NodeId(1), &first, vec![("change/2".to_owned(), 1)]);
        assert!(lost.is_err_and(|message| message.contains("lacks the setting change/2")));
    }
}
