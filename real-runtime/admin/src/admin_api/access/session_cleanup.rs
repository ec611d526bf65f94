//! Deletes the sessions of removed users, so that they stop queueing and release their client
//! identifiers.
//!
//! Removing a user through the API also commits a *purge marker*, a replicated note that the sessions must be
//! deleted, so any member can finish an interrupted deletion. After a removal from a password file, the
//! sessions are deleted only once no member knows the user, because the files are updated one by one.

use super::calls::{FindUsers, FoundUsers};
use crate::admin_api::state::Server;
use broker_core::internal::admin::{AdminError, Command, Outcome, Settings};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::escape::plain;
use quorate_node::access::users;
use quorate_node::node::{Node, RemovalEvidence};
use quorate_node::production::ProductionNode;
use serde_json::json;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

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
    let sessions = delete_sessions(node, name).await?;
    Node::update_settings(node, |_, settings| {
        let is_own = claim_of(settings, name) == claim;
        Ok((is_own.then(|| users::end_purge(name)).into_iter().collect(), sessions))
    })
    .await
}

/// Finishes deleting the sessions of removed users if the replicated marker of a pending deletion has not
/// changed for [`RETRY_INTERVAL`], because the member that began the deletion may have failed.
pub(super) async fn resume_purges(server: Rc<Server>) {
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

/// Deletes the sessions of users who are missing from the password files of all members.
pub(super) async fn follow_password_file(server: Rc<Server>) {
    let node = server.cluster.node();
    let mut pending = BTreeMap::new();
    loop {
        let missing = poll_fn(|context| node.borrow_mut().poll_missing_users(context));
        let missing = match pending.is_empty() {
            true => missing.await,
            false => timeout(RETRY_INTERVAL, missing).await.unwrap_or_default(),
        };
        pending.extend(missing);
        let responses = server.cluster.call_all(&FindUsers(pending.keys().cloned().collect_btree())).await;
        let is_complete = responses.values().all(Result::is_ok);
        let found: Vec<&FoundUsers> = responses.values().flatten().collect();
        pending.retain(|name, evidence| {
            !found.iter().any(|member| may_use_certificate(member, name, *evidence))
        });
        let unknown = |name: &&String| !found.iter().any(|member| member.with_password.contains(*name));
        let removed: Vec<String> = pending.keys().filter(|_| is_complete).filter(unknown).cloned().collect();
        for name in removed {
            // The user may have been added again while this loop deleted another user's sessions.
            if exists(node, &name) {
                continue;
            }
            match delete_sessions(node, &name).await {
                Ok(_) => drop(pending.remove(&name)),
                Err(error) => {
                    log_postponed(&name, &error);
                    break;
                }
            }
        }
        pending.retain(|name, _| !exists(node, name));
    }
}

fn may_use_certificate(member: &FoundUsers, name: &str, evidence: RemovalEvidence) -> bool {
    match evidence {
        RemovalEvidence::LeftPasswordFile => member.with_certificate.contains(name),
        RemovalEvidence::BlocksClientId => member.accepts_certificates,
    }
}

fn exists(node: &ProductionNode, name: &str) -> bool {
    let node = node.borrow();
    users::exists(node.file_access(), &node.settings(), name)
}

async fn delete_sessions(node: &ProductionNode, name: &str) -> Result<u64, AdminError> {
    let outcome = Node::execute_command(node, Command::DeleteSessionsOf { user: name.into() }).await?;
    let Outcome::Deleted { sessions } = outcome else { return Err(AdminError::Undecided) };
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
