//! Tells the shards whether this node's copy is stopped, so that they refuse the readings that nobody else takes.

use super::context::ArchiveContext;
use super::settings::SettingsCommit;
use crate::admin::SettingsChange;
use crate::archive::api::ArchiveTimer;
use crate::archive::policy::JSON_SETTING;
use crate::base::ids::ARCHIVE_STOPPED_PREFIX;
use crate::base::time::{Duration, Instant};
use bytes::Bytes;

/// Publishers are refused during a stop, so a stopped copy looks for free space this often.
pub(super) const STOP_REVIEW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Backpressure {
    commit: Option<SettingsCommit>,
    /// The earliest time of the next change, which also repeats a failed one.
    next_at: Instant,
}

impl Backpressure {
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        if self.commit.as_mut().is_some_and(|commit| commit.poll(cx).is_pending()) {
            return;
        }
        self.commit = None;
        if let Some(change) = stop_report(cx)
            && cx.turn.is_due(ArchiveTimer::Settings, self.next_at)
        {
            marker!(ArchiveStopReported);
            self.next_at = cx.turn.now + STOP_REVIEW_INTERVAL;
            self.commit = Some(SettingsCommit::start(cx, change));
            cx.turn.needs_pass = true;
        }
    }
}

/// The change that makes the settings say whether this node's copy is stopped, unless they do.
fn stop_report(cx: &ArchiveContext<'_>) -> Option<SettingsChange> {
    let (is_stopped, key) =
        (cx.copy.file()?.is_stopped(), format!("{ARCHIVE_STOPPED_PREFIX}{}", cx.turn.own));
    let settings = cx.routing.admin().settings();
    (settings.get(&key).is_some() != is_stopped).then(|| {
        let value = is_stopped.then(|| Bytes::from([&[JSON_SETTING], &b"true"[..]].concat()));
        SettingsChange { expected_revision: Some(settings.revision()), entries: vec![(key, value)] }
    })
}
