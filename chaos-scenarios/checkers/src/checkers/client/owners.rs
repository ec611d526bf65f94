//! Checks that only the user who created a session can resume it or take it over (checker 43).

use crate::checkers::{Checker, Verdict, Violation};
use crate::model::{Conn, Model, RecordIndex};
use sim::history::ClientIndex;
use sim::scenario::{Architecture, CleanStart, ClientSpec};
use std::collections::BTreeMap;

/// Exemptions:
/// - Sessions that may end: their client ever asks for a clean start, or their expiry is below an
///   hour.
/// - Federated architectures, whose nodes do not share their sessions.
pub(in crate::checkers) const SESSION_OWNER_ENFORCED: Checker = Checker {
    number: 43,
    name: "SessionOwnerEnforced",
    statement: "only the user who created a session can resume it or take it over",
    clause: "ours",
    check: |model| Verdict::first(taken_by_another(model)),
};

/// A client that was given the session of another user.
fn taken_by_another(model: &Model<'_>) -> Option<Violation> {
    if matches!(model.scenario.architecture, Architecture::Federated(_)) {
        return None;
    }
    let mut owners: BTreeMap<&str, (RecordIndex, ClientIndex)> = BTreeMap::new();
    let accepted = model.conns.values().filter_map(|conn| Some((conn.accepted()?, conn)));
    let mut accepted: Vec<(RecordIndex, &Conn<'_>)> = accepted.collect();
    accepted.sort_by_key(|(index, _)| *index);
    for (index, conn) in accepted {
        let Some(client_id) = conn.client_id() else { continue };
        if let Some((earlier, owner)) =
            owners.get(client_id).filter(|(_, owner)| differ(model, *owner, conn.client))
        {
            let what =
                format!("{} was given the session {client_id:?}, which belongs to {owner}", conn.client);
            return Some(Violation::at(model, index, what).after([*earlier]));
        }
        if is_persistent(spec(model, conn.client)) {
            owners.insert(client_id, (index, conn.client));
        }
    }
    let is_foreign = |conn: &&Conn<'_>| {
        let owner = conn.client_id().and_then(|client_id| owners.get(client_id));
        owner.is_some_and(|(_, owner)| differ(model, *owner, conn.client))
    };
    model.cases.count(
        "CONNECTs for the session of another user",
        None,
        model.conns.values().filter(is_foreign).count(),
    );
    None
}

fn spec<'m>(model: &Model<'m>, client: ClientIndex) -> &'m ClientSpec {
    &model.scenario.clients[client.index()]
}

/// Whether two clients that share a client identifier authenticate as different users.
pub(in crate::checkers) fn differ(model: &Model<'_>, one: ClientIndex, other: ClientIndex) -> bool {
    let own = |client| model.scenario.is_stranger(client);
    one != other && (own(one) || own(other))
}

/// Whether the session outlives every run: its user never requests a clean start, and its expiry interval is
/// longer than the client is ever offline.
fn is_persistent(spec: &ClientSpec) -> bool {
    spec.keeps_session() && spec.clean_start == CleanStart::Never && spec.session_expiry_s >= 3_600
}
