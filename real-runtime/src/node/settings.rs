//! Applies the replicated settings to the node.

use super::Node;
use crate::transport::Stream;

impl<S: Stream> Node<S> {
    /// Called in the first event-loop turn, and in each turn in which the settings have changed.
    pub(super) fn on_settings_changed(&mut self) {
        self.refresh_permissions();
    }
}
