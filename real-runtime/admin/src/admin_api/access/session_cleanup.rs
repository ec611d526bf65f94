//! Deletes the sessions of removed users, so that they stop queueing and release their client identifiers.
//!
//! Removing a user through the API also commits a *purge marker*, a replicated note that the sessions must be
//! deleted, so any member can finish an interrupted deletion. A removal from a password file may be a mistake, and
//! only locks the user's queues. Such a session is deleted if another user asks for a clean start with its client
//! identifier, and no member knows the owner.

use super::calls::{FindUsers, FoundUsers};
use crate::admin_api::state::ApiServer;
use broker_core::internal::admin::{AdminCommand, AdminError, AdminOutcome, Settings};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::escape::plain;
use quorate_node::access::users;
use quorate_node::node::Node;
use quorate_node::production::ProductionNode;
use serde_json::json;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// The delay before retrying a postponed or interrupted deletion of a removed user's sessions.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Deletes the sessions of a removed user who has a purge marker (a replicated note that this deletion is
/// pending). Then removes the marker, and returns the number of sessions.
pub(in crate::admin_api) async fn purge(node: &ProductionNode, name: &str) -> Result<u64, AdminError> {
    let claim = claim_of(&node.borrow().settings(), name);
    if claim.is_none() {
        // The user was added again, or another member has finished the deletion.
        return Ok(0);
    }
    let sessions = delete_sessions(node, name, AdminCommand::DeleteSessionsOf { user: name.into() }).await?;
    Node::update_settings(node, |_, settings| {
        let is_own = claim_of(settings, name) == claim;
        Ok((is_own.then(|| users::end_purge(name)).into_iter().collect(), sessions))
    })
    .await
}

/// Finishes deleting the sessions of removed users if the replicated marker of a pending deletion has not
/// changed for [`RETRY_INTERVAL`], because the member that began the deletion may have failed.
pub(super) async fn resume_purges(server: Rc<ApiServer>) {
    let node = server.cluster.node();
    loop {
        let earlier = node.borrow().settings();
        let markers: Vec<_> = users::purges(&earlier).map(|(name, claim)| (name.to_owned(), claim)).collect();
        drop(earlier);
        sleep(RETRY_INTERVAL).await;
        for (name, claim) in markers {
            if claim_of(&node.borrow().settings(), &name) == Some(claim)
                && let Err(error) = take_over(node, &name, claim).await
            {
                log_postponed(&name, &error);
            }
        }
    }
}

async fn take_over(node: &ProductionNode, name: &str, claim: u64) -> Result<(), AdminError> {
    // This node's settings may be stale, for example after downtime. So first commit an update of the marker
    // that records the pending deletion of the user's sessions. Success proves that the deletion is still
    // pending.
    let is_claimed = Node::update_settings::<_, AdminError>(node, |_, settings| {
        let is_unchanged = claim_of(settings, name) == Some(claim);
        Ok((is_unchanged.then(|| users::claim_purge(settings, name)).into_iter().collect(), is_unchanged))
    });
    if is_claimed.await? {
        purge(node, name).await?;
    }
    Ok(())
}

fn claim_of(settings: &Settings, name: &str) -> Option<u64> {
    users::purges(settings).find(|(user, _)| *user == name).map(|(_, claim)| claim)
}

/// Deletes the sessions that block another user's clean start, if no member knows their owners. The refused client
/// repeats its CONNECT, so a failed attempt needs no retry.
pub(super) async fn release_client_ids(server: Rc<ApiServer>) {
    let node = server.cluster.node();
    loop {
        let sessions = poll_fn(|context| node.borrow_mut().poll_ownerless_sessions(context)).await;
        let responses = server.cluster.call_all(&FindUsers(sessions.values().cloned().collect_btree())).await;
        for (client_id, name) in sessions {
            let is_unknown =
                |member: &FoundUsers| !member.accepts_certificates && !member.with_password.contains(&name);
            // The user may have been added again while this loop deleted other sessions.
            if !responses.values().all(|response| response.as_ref().is_ok_and(is_unknown))
                || exists(node, &name)
            {
                continue;
            }
            let command =
                AdminCommand::DeleteOwnedSession { client_id: client_id.into(), user: name.as_str().into() };
            if let Err(error) = delete_sessions(node, &name, command).await {
                log_postponed(&name, &error);
                break;
            }
        }
    }
}

fn exists(node: &ProductionNode, name: &str) -> bool {
    let node = node.borrow();
    users::exists(node.file_access(), &node.settings(), name)
}

async fn delete_sessions(
    node: &ProductionNode,
    name: &str,
    command: AdminCommand,
) -> Result<u64, AdminError> {
    let outcome = Node::execute_command(node, command).await?;
    let AdminOutcome::Deleted { sessions } = outcome else { return Err(AdminError::Undecided) };
    if sessions > 0 {
        tracing::info!(
            name: "user_sessions_deleted", target: "auth",
            user = %plain(name), sessions, "deleted the sessions of a removed user"
        );
        let details = json!({ "what": "sessions of a removed user", "user": name, "sessions": sessions });
        node.borrow_mut().record_audit("changed", details);
    }
    Ok(sessions)
}

fn log_postponed(name: &str, error: &AdminError) {
    tracing::warn!(
        name: "user_sessions_remain", target: "auth",
        user = %plain(name), "cannot delete the sessions of a removed user yet, and will retry: {error}"
    );
}
