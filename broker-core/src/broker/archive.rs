//! Connects a node's part of the archive to its event-loop turn.

use super::Node;
use crate::api::Output;
use crate::archive::api::ArchiveInput;
use crate::archiver::Archiver;
use crate::base::rng::Rng;

impl Node {
    pub(super) fn on_archive_input(&mut self, input: ArchiveInput) {
        match (&mut self.archiver, input) {
            (Some(archiver), input) => archiver.handle(self.now, input),
            (None, ArchiveInput::Start(options)) => {
                let rng = Rng::from_seed(self.seed).fork("archive").fork(&self.id.to_string());
                self.archiver = Some(Box::new(Archiver::new(self.id, options, rng, self.now)));
            }
            (None, _) => {}
        }
    }

    /// Runs the archive on the gateway's `outputs`. Returns true if that gave the gateway or the shards new work.
    pub(super) fn advance_archive(&mut self, outputs: &mut Vec<Output>) -> bool {
        if self.archiver.is_none() {
            self.routing.admin_mut().take_archive_frames();
            return false;
        }
        self.dispatch_responses();
        let unreserved_log_bytes = self.disk_space.bytes.saturating_sub(self.disk_space.reserve);
        let advance = |it: &mut Archiver| {
            it.advance(&mut self.gateway, &mut *self.routing, unreserved_log_bytes, outputs)
        };
        self.archiver.as_deref_mut().is_some_and(advance)
    }
}
