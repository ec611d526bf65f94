//! Checks that a member which counts itself as a complete copy has no damage that it should have found.
//!
//! Bit rot is silent, so a member cannot know of it at once. But after one damaged file, and after a start,
//! it must find all the damage that exists at that time.

use super::context::NodeContext;
use crate::scenario::FaultKind;
use broker_core::event::Event;
use broker_core::internal::activity::Diagnostics;
use broker_core::internal::backlog::{SegmentFile, SegmentFiles};
use broker_core::view::MonitoringView;
use broker_core::{Broker, Output};

/// Compares the health that one process reports with the segment files on its disk.
#[derive(Debug, Default)]
pub(super) struct SegmentAudit {
    /// Whether a fault of the scenario can damage the node's files.
    is_enabled: bool,
    /// Whether the next turn is the first.
    is_starting: bool,
    /// Whether the process has reported a damaged file.
    has_reported: bool,
    /// The files that were damaged at the start or at the latest report, and have not been repaired.
    damaged: Vec<SegmentFile>,
}

impl SegmentAudit {
    /// Starts a check of all files, as the real runtime does. A node whose disk no fault damages skips it,
    /// because the reads could find nothing.
    pub(super) fn start(cx: &NodeContext<'_>, broker: &mut dyn Broker) -> Self {
        let is_enabled = cx.scenario.faults.iter().any(|fault| {
            matches!(fault.kind, FaultKind::SegmentRot { .. } | FaultKind::BitRot { .. })
                && fault.kind.node() == Some(cx.spec.node)
        });
        if is_enabled && let Some(files) = segment_files(broker) {
            files.check_all();
        }
        SegmentAudit { is_enabled, is_starting: true, ..SegmentAudit::default() }
    }

    /// Audits a member of a Raft cluster after an event-loop turn that has produced `outputs`.
    pub(super) fn on_turn(&mut self, cx: &mut NodeContext<'_>, broker: &mut dyn Broker, outputs: &[Output]) {
        if !self.is_enabled || broker.metadata().is_none() {
            return;
        }
        let mut must_check = std::mem::take(&mut self.is_starting);
        for output in outputs {
            match output {
                Output::Event(Event::SegmentDamaged { .. }) => {
                    must_check = true;
                    self.has_reported = true;
                }
                Output::Event(Event::SegmentRepaired { file }) => {
                    self.damaged.retain(|it| it.name() != *file);
                }
                _ => {}
            }
        }
        if !must_check && self.damaged.is_empty() {
            return;
        }
        let health = broker.view().map(MonitoringView::health).unwrap_or_default();
        let Some(files) = segment_files(broker) else { return };
        if must_check {
            self.damaged = files.expected().filter(|file| is_damaged(cx, *file)).collect();
        }
        // `safe-to-stop` waits for the check at a start. After a report, the health itself must show the damage.
        if health.incomplete_copies.contains(&cx.spec.node) || (files.is_checking() && !self.has_reported) {
            return;
        }
        let damaged = std::mem::take(&mut self.damaged);
        if let Some(file) = files.expected().find(|file| damaged.contains(file) && is_damaged(cx, *file)) {
            let message = format!(
                "node {} counts as a complete copy, although it should have found a damaged file; {}",
                cx.spec.node,
                file.name()
            );
            cx.monitor.on_failed_audit(cx.context, message);
        }
    }
}

fn segment_files(broker: &mut dyn Broker) -> Option<&mut SegmentFiles> {
    Diagnostics::of(broker).map(Diagnostics::segment_files)
}

fn is_damaged(cx: &NodeContext<'_>, file: SegmentFile) -> bool {
    cx.host.disk.read_at(&file.name(), 0, file.bytes() as usize).is_ok_and(|content| !file.matches(&content))
}
