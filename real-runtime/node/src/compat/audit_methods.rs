//! Released methods of [`Audit`] that have a new name.

use crate::observability::audit::Audit;
use broker_core::auth::Credentials;
use broker_core::event::Event;
use broker_core::ids::ConnId;
use serde_json::Value;

#[doc(hidden)]
impl Audit {
    pub fn asks(&mut self, conn: ConnId, credentials: &Credentials) {
        self.on_connect(conn, credentials);
    }

    pub fn note(&mut self, event: &Event) {
        self.record_event(event);
    }

    pub fn tell(&mut self, event: &str, details: Value) {
        self.record(event, details);
    }
}
