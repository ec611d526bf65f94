//! Checks that deliveries respect the access rules (checker 36).

use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Verdict, Violation};
use crate::model::Model;
use broker_core::auth::Action;

/// Exemptions:
/// - The subscriber was authorized at some time before the delivery, and after both the publish and its own
///   CONNECT.
/// - The publisher was authorized at some time between sending the PUBLISH (for a will message, the CONNECT)
///   and the delivery.
pub(in crate::checkers) const ACL_ENFORCED: Checker = Checker {
    number: 36,
    name: "AclEnforced",
    statement: "no client receives a live, queued, retained or will message that the access rules deny to it \
                or to the publisher",
    clause: "ours",
    check: |model| Verdict::first(denied(model)),
};

fn denied(model: &Model<'_>) -> Option<Violation> {
    if model.scenario.acl.is_empty() {
        return None;
    }
    model.deliveries.iter().flatten().find_map(|delivery| {
        let topic = &delivery.publish.topic[..];
        let (conn, received_at) = (&model.conns[&delivery.conn], model.at(delivery.index));
        let message = delivery.tag.and_then(|tag| model.published.get(&tag));
        // A message that was sent before a permission was revoked may still be in transit.
        let (_, connected_at, _) = conn.connect?;
        let sent_at = message.map_or(connected_at, |message| model.at(message.first().index));
        let there = (sent_at.max(connected_at), received_at);
        let may_read = model.allowed_between(conn.client, Action::Subscribe, topic, there);
        if is_judged!(model, "deliveries under access rules", may_read.is_none() => "the access rules changed")
            && may_read == Some(false)
        {
            let what = format!("a message on '{topic}' was delivered to a client that may not receive it");
            return Some(
                Violation::at(model, delivery.index, what).about(delivery.tag).after(conn.accepted()),
            );
        }
        let message = message?;
        let denied = message.sent.iter().all(|sending| {
            let (publisher, sent) =
                (model.conns[&sending.conn].client, (model.at(sending.index), received_at));
            model.allowed_between(publisher, Action::Publish, topic, sent) == Some(false)
        });
        denied.then(|| {
            let what = format!(
                "{} on '{topic}' was delivered, although its sender may not publish there",
                message.tag
            );
            Violation::at(model, delivery.index, what).about(message.tag).after([message.first().index])
        })
    })
}
