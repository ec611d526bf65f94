//! An invariant that is stricter than MQTT, which allows duplicates at QoS 1.

use chaos_scenarios::check::checkers::{Checker, Verdict, Violation};
use chaos_scenarios::check::model::{Delivery, DeliveryKind, Model};

pub(crate) const NO_ECHO: Checker = Checker {
    number: 200,
    name: "NoEcho",
    statement: "A message that was sent once reaches a connection on the publisher's node at most once.",
    clause: "ours",
    check,
};

fn check(model: &Model<'_>) -> Verdict {
    // A shared subscription gets a copy of its own.
    let sessions = model.deliveries.iter().zip(&model.subs);
    let unshared = sessions.filter(|(_, subs)| !subs.iter().any(|sub| sub.is_shared()));
    Verdict::first(unshared.flat_map(|(deliveries, _)| deliveries).find_map(|copy| echo(model, copy)))
}

fn echo(model: &Model<'_>, delivery: &Delivery<'_>) -> Option<Violation> {
    let DeliveryKind::Further { of: first } = delivery.copy else { return None };
    let message = model.published.get(&delivery.tag?)?;
    let [sent] = message.sent[..] else { return None };
    let conn = &model.conns[&delivery.conn];
    // Each SUBSCRIBE may repeat a retained message, and a restart may repeat a will.
    let may_repeat = message.retain || message.will_of.is_some();
    (!may_repeat && conn.opened < sent.index && conn.node == model.conns[&sent.conn].node).then(|| {
        let what = format!("message {} was delivered twice on its publisher's node", message.tag);
        Violation::at(model, delivery.index, what).about(message.tag).after([sent.index, first])
    })
}
