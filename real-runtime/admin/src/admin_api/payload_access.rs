//! Decides whose payloads a response may contain. Live and retained messages follow the rule of the archive.

use super::access_control::Peer;
use super::state::ApiServer;
use broker_core::TopicName;
use broker_core::auth::{Action, Permissions};
use quorate_common::admin_types::VerbatimJson;
use quorate_common::admin_types::v1::Role;
use quorate_common::admin_types::v1::devices::TopicValue;
use quorate_common::admin_types::v1::messages::MessageDetails;

/// The topics whose payloads a caller may read. `None` withholds all payloads.
pub(super) struct PayloadAccess(Option<Permissions>);

impl PayloadAccess {
    /// The admin role reads all topics. Any other caller reads those of an anonymous MQTT client, if all
    /// listeners admit one.
    pub(super) fn of(server: &ApiServer, role: Role, peer: Peer) -> Self {
        PayloadAccess(match role {
            Role::Admin => Some(Permissions::all()),
            Role::Monitor => server
                .cluster
                .node()
                .borrow_mut()
                .anonymous_reader(peer.address(), &server.config.client_ids()),
        })
    }

    fn allows(&self, topic: &str) -> bool {
        self.0.as_ref().is_some_and(|permissions| {
            TopicName::parse(topic.into()).is_ok_and(|topic| permissions.allows(Action::Subscribe, &topic))
        })
    }

    pub(super) fn redact_value(&self, topic: &str, value: &mut TopicValue) {
        if !self.allows(topic) {
            (value.text, value.samples) = (None, Vec::new());
            value.is_withheld = true;
        }
    }

    pub(super) fn redact_message(&self, message: &mut MessageDetails) {
        if !self.allows(&message.topic) {
            message.text = None;
            message.payload_base64 = None;
            message.is_truncated = message.bytes > 0;
        }
    }

    /// Redacts a member's retained message or traced packet, which has the fields `topic` and `text`.
    pub(super) fn redact_relayed<T>(&self, object: &mut VerbatimJson<T>) {
        if !object.text("topic").is_some_and(|topic| self.allows(topic)) {
            object.clear("text");
        }
    }
}
