//! Checks that the client of each saved session can resume it under the converted users and rules.

use super::access::AccessConfig;
use super::listeners::{ImportedListener, UserNameSource};
use broker_core::internal::backup::mosquitto::{BridgeSession, Database, SessionImport};
use quorate_common::config::explain_names;
use std::collections::BTreeMap;

/// Leaves out the sessions whose clients would be refused. If a session's user cannot log in, lets any user
/// resume the session.
pub(super) fn review(
    database: &mut Database,
    access: &AccessConfig,
    listeners: &[ImportedListener<'_>],
    bridges: &BTreeMap<String, BridgeSession>,
    keeps_owners: bool,
) {
    let has_certificate_users =
        listeners.iter().any(|listener| listener.authentication == UserNameSource::Certificate);
    let can_log_in = |client_id: &str, user: &str| {
        (has_certificate_users || access.users.contains_key(user))
            && (!access.uses_name_as_client_id || user == client_id)
    };
    database.review_sessions(&|client_id, user| {
        let problem = explain_names(&access.rules, client_id, user);
        // Unless `keeps_owners`, the saved user may be wrong, so the client counts as refused only if it
        // would also be refused as anonymous.
        let is_refused = problem.as_ref().is_some_and(|problem| problem.refuses_client)
            && (keeps_owners
                || explain_names(&access.rules, client_id, None).is_some_and(|other| other.refuses_client));
        if bridges.contains_key(client_id) {
            SessionImport::Keep
        } else if !client_id.starts_with(&access.client_id_prefix) {
            SessionImport::Skip("Sessions left out because their identifier lacks the `clientid_prefixes`")
        } else if is_refused {
            SessionImport::Skip(
                "Sessions left out because Quorate refuses their client, whose name would put `+`, `#`, \
                 `$share` or `$SYS` into a pattern",
            )
        } else if keeps_owners && user.is_some_and(|user| !can_log_in(client_id, user)) {
            SessionImport::Disown("Sessions that any user can resume, because their own user cannot log in")
        } else if problem.is_some() {
            SessionImport::Warn("Sessions that patterns do not apply to, because of their client's name")
        } else if client_id.starts_with("local.") {
            SessionImport::Warn(
                "Sessions that may be left from a removed bridge, and whose queues keep growing",
            )
        } else {
            SessionImport::Keep
        }
    });
}
