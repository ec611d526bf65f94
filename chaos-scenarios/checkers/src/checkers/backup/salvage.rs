//! The guarantee of a salvage: it loses only the data that it reports, and reports a loss only with a cause.

use crate::checkers::Violation;
use crate::model::{Model, RecordIndex};
use broker_core::TopicName;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::ShardMap;
use sim::history::{EventKind, ReportedLosses};
use sim::scenario::FaultKind;
use std::collections::BTreeSet;

/// The part of the acknowledged data that a backup must have. An online backup must have all of it.
pub(super) struct BackupGuarantee {
    placement: ShardMap,
    /// The shards of which anything may be missing.
    exempt: BTreeSet<ShardId>,
    /// Whether no loss of sessions or messages was reported.
    pub(super) is_complete: bool,
    /// The number of lost log records.
    pub(super) records: usize,
    /// The number of queued messages in damaged files.
    pub(super) messages: usize,
    pub(super) covers_settings: bool,
}

impl BackupGuarantee {
    /// Returns the guarantee of the backup that began at the record `began`, and the record before which the
    /// guarantee holds. That is an earlier record for stale replicas, which have only the entries that
    /// preceded the last period without faults.
    pub(super) fn read(source: &Model<'_>, began: RecordIndex) -> (Self, RecordIndex) {
        let losses = super::salvage_report(source.history).map(|(_, report)| report.losses.clone());
        let losses = losses.unwrap_or_default();
        let (mut exempt, mut began) = (losses.missing_shards.clone(), began);
        if !losses.stale_shards.is_empty() {
            match replicated_everywhere(source, began).filter(|_| !losses.is_log_truncated) {
                Some(earlier) => began = earlier,
                None => exempt.extend(&losses.stale_shards),
            }
        }
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let guarantee = BackupGuarantee {
            placement: source.scenario.placement(),
            exempt,
            is_complete: losses.is_empty(),
            records: count(losses.records),
            messages: count(losses.messages),
            covers_settings: losses.is_empty() && !losses.are_settings_stale,
        };
        (guarantee, began)
    }

    pub(super) fn covers_session(&self, client_id: &str) -> bool {
        !self.exempt.contains(&self.placement.session_shard(client_id))
    }

    pub(super) fn covers_topic(&self, topic: &TopicName) -> bool {
        !self.exempt.contains(&self.placement.topic_shard(topic))
    }
}

/// The last record whose preceding commits every replica had stored at the record `until`. `None` if no
/// client had connected by then, or if a replica may lack disk space.
fn replicated_everywhere(source: &Model<'_>, until: RecordIndex) -> Option<RecordIndex> {
    let (faults, records) = (&source.faults, &source.history.records[..until]);
    let count =
        records.partition_point(|it| faults.caught_up_at(it.at).is_some_and(|at| at < source.at(until)));
    let has_small_disk =
        faults.windows.iter().any(|window| matches!(window.kind, FaultKind::SmallDisk { .. }));
    let has_clients = records[..count].iter().any(|record| matches!(record.kind, EventKind::Received { .. }));
    (has_clients && !has_small_disk).then(|| count - 1)
}

/// Finds a refusal or a reported loss without a cause. Otherwise a salvage could excuse any loss.
pub(super) fn unjustified_report(model: &Model<'_>) -> Option<Violation> {
    let (index, report) = super::salvage_report(model.history)?;
    let ReportedLosses { missing_shards, stale_shards, is_log_truncated, records, messages, .. } =
        &report.losses;
    model.cases.judged("salvages");
    // One damaged byte is corrected, except in a message segment.
    let damage = report.damage.as_ref().filter(|it| it.bytes > 1 || it.file.starts_with("messages-"));
    let is_log_damaged = damage.is_some_and(|damage| !damage.file.starts_with("messages-"));
    let has_rotten_segments = model.faults.windows.iter().any(|window| {
        matches!(window.kind, FaultKind::SegmentRot { node, .. } if report.directories.contains(node))
            && window.from <= model.at(index)
    });
    // A snapshot comes without the segments that its leader has deleted since, and a stale replica still names them.
    let may_name_obsolete_segments = !stale_shards.is_empty()
        && model.history.events().any(|(at, node, event)| {
            at <= model.at(index)
                && report.directories.contains(&node)
                && matches!(event, Event::StateTaken { .. })
        });
    let has_served =
        model.conns.values().any(|conn| conn.accepted().is_some_and(|accepted| accepted < index));
    let nodes = &model.scenario.topology.nodes;
    let may_refuse = |node: NodeId| {
        (is_log_damaged && damage.is_some_and(|damage| damage.node == node))
            || !has_served
            || nodes.iter().any(|spec| spec.node == node && spec.joins)
    };
    let has_all = report.directories.len() == nodes.len() && report.refused.is_empty() && !is_log_damaged;
    let has_moves =
        model.faults.windows.iter().any(|it| it.changes_membership() && it.from <= model.at(index));
    let message = if let Some((_, why)) = report.refused.iter().find(|(node, _)| !may_refuse(*node)) {
        format!("the salvage refused an intact directory: {why}")
    } else if (!is_log_damaged && (*is_log_truncated || *records > 0))
        || (damage.is_none() && !has_rotten_segments && !may_name_obsolete_segments && *messages > 0)
        || (has_all && has_served && (!missing_shards.is_empty() || (!stale_shards.is_empty() && !has_moves)))
    {
        format!("the salvage reported a loss without a cause: {}", report.warnings.join(" "))
    } else {
        return None;
    };
    Some(Violation::at(model, index, message))
}
