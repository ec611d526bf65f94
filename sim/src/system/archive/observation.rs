//! Observes the archive for the checkers: its policy, the status of each copy, and the exports that end a run.

use super::{FIRST_SAMPLE, record, wake_in};
use crate::context::{ArchiveWake, BrokerTimeScheduler as _};
use crate::history::{ArchiveCopyStatus, ArchiveEvent, HEALTH_SAMPLE_PERIOD};
use crate::scenario::ArchiveCommand;
use crate::system::BrokerSystem;
use broker_core::internal::archive::{
    ArchiveInput, ArchivePolicy, ArchiveRequest, ArchiveResponse, ArchiveResult,
};
use broker_core::time::Duration;
use sans_io_sim::Node;
use sans_io_sim::world::World;

/// The final exports stop waiting for complete copies when this time is left, or a third of a short liveness phase.
const EXPORT_TIME: Duration = Duration::from_secs(10);
/// A failed final export is repeated while this time is left.
const RETRY_TIME: Duration = Duration::from_secs(1);

/// The status in the response to a report.
pub(super) fn status(result: ArchiveResult) -> Option<ArchiveCopyStatus> {
    let Ok(ArchiveResponse::Report(Some(report))) = result else { return None };
    Some(ArchiveCopyStatus { problem: report.problem.map(|problem| problem.to_string()), gaps: report.gaps })
}

impl BrokerSystem<'_> {
    pub(super) fn sample_status(&mut self, world: &mut World<Self>, node: Node) {
        self.archive.samples += 1;
        let (number, report) =
            (FIRST_SAMPLE + self.archive.samples, ArchiveRequest::Report { is_exact: false });
        self.archive_input(world, node, ArchiveInput::Request(number, report));
        wake_in(world, node, HEALTH_SAMPLE_PERIOD, ArchiveWake::Sample);
    }

    /// Records the policy of `node`, if it is the first to have a changed one.
    pub(in crate::system) fn record_policy(&mut self, world: &mut World<Self>, node: Node) {
        let Some(own) = self.archive.nodes.get_mut(node.0) else { return };
        let Some(settings) = self.processes[node.0].as_deref().and_then(|it| it.settings()) else { return };
        let revision = settings.revision();
        if own.revision.replace(revision) == Some(revision) {
            return;
        }
        let Some(policy) = ArchivePolicy::of(settings) else { return };
        // A standalone node cannot lag, but its revision goes back when it loses data.
        let is_standalone = self.is_standalone();
        let newest = self.archive.revisions.entry(policy.id.clone()).or_default();
        if revision > *newest || is_standalone {
            *newest = revision;
            if self.archive.policy.as_ref() != Some(&policy) {
                self.archive.policy = Some(policy.clone());
                record(&mut world.context, ArchiveEvent::Policy(Box::new(policy)));
            }
        }
    }

    /// Issues the exports of the liveness phase that are due. Returns whether the run may end.
    pub(in crate::system) fn run_final_exports(&mut self, world: &mut World<Self>) -> bool {
        if self.archive.nodes.is_empty() {
            return true;
        }
        let (now, phases) = (world.context.core_now(), &self.scenario.phases);
        let left = phases.end_at().saturating_since(now);
        let is_late = left <= EXPORT_TIME.min(Duration::from_millis(phases.liveness_ms / 3));
        // An earlier status may precede the end of a fault.
        let has_new_samples = now.saturating_since(phases.heal_at()) >= 2 * HEALTH_SAMPLE_PERIOD;
        let is_ready = has_new_samples && self.archive.operator.is_idle() && self.are_holders_complete(world);
        self.archive.has_begun_final_exports |= is_late || is_ready;
        if !self.archive.has_begun_final_exports {
            return false;
        }
        let (may_retry, is_standalone) =
            (left > RETRY_TIME && self.archive.policy.is_some(), self.is_standalone());
        let mut has_submitted = false;
        for node in (0..self.archive.nodes.len()).map(Node) {
            let earlier = self.archive.nodes[node.0].final_export;
            let is_due = earlier.is_none_or(|id| may_retry && self.archive.operator.has_failed(id));
            if is_due && world.is_running(node) && (is_standalone || self.member_in[node.0].is_some()) {
                let export = ArchiveCommand::Export { partial: false, age_max_ms: None };
                let id = self.submit_archive_command(world, node, export);
                self.archive.nodes[node.0].final_export = Some(id);
                has_submitted = true;
            }
        }
        // The scrub can find damage at any time.
        !has_submitted && self.archive.operator.is_idle() && self.are_holders_complete(world)
    }

    fn are_holders_complete(&self, world: &World<Self>) -> bool {
        let Some(policy) = &self.archive.policy else { return true };
        self.archive.nodes.iter().enumerate().all(|(index, node)| {
            let is_complete = node.status.as_ref().is_some_and(|status| status.problem.is_none());
            is_complete || !world.is_running(Node(index)) || !policy.holders.contains(&node.id.0)
        })
    }

    fn is_standalone(&self) -> bool {
        !self.scenario.has_leaders() || self.first_site_len() == 1
    }
}
