//! Serves admin connections on the cluster port: membership queries, membership changes, and joins
//! by invitation.

use super::member_calls::MemberCalls;
use super::{Node, SharedNode};
use crate::access::rules::RuleList;
use crate::node::inspect::request::ApiRequest;
use crate::peer::admin_protocol::{
    AdminRequest, AdminResponse, DIRECTORY_PATH, JoinBundle, decode, encode, is_valid_change,
};
use crate::peer::frames::read_frame;
use crate::peer::handshake::INVITED;
use crate::transport::Stream;
use broker_core::Input;
use broker_core::ids::NodeId;
use broker_core::membership::{MemberChange, MemberChangeError};
use serde_json::json;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// An admin connection is closed if a read or write makes no progress for this long.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for the outcome of a membership change. Slightly longer than the core keeps retrying.
const DECISION_TIMEOUT: Duration = Duration::from_secs(6);

/// Loads the secrets that a joining node needs.
/// The argument is true if the cluster has replicated access rules.
pub type JoinBundleSource = Box<dyn Fn(bool) -> Result<JoinBundle, Box<dyn std::error::Error>>>;

/// Pending membership changes, and the source of the secrets for invited nodes.
#[derive(Default)]
pub(super) struct AdminState {
    last_request: u64,
    pending: BTreeMap<u64, PendingChange>,
    join_bundle: Option<JoinBundleSource>,
    member_calls: MemberCalls,
}

#[derive(Debug)]
struct PendingChange {
    result: Option<Result<u64, MemberChangeError>>,
    waker: Waker,
}

impl AdminState {
    /// Delivers the result of a membership change. The admin task may have timed out already.
    pub(super) fn decided(&mut self, request: u64, result: Result<u64, MemberChangeError>) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.result = Some(result);
            pending.waker.wake_by_ref();
        }
    }
}

impl<S: Stream> Node<S> {
    /// Sets the source of the secrets handed to invited nodes. Without a source, their requests are
    /// refused.
    pub fn set_join_bundle_source(&mut self, join_bundle: JoinBundleSource) {
        self.admin.join_bundle = Some(join_bundle);
    }

    /// Writes a line to the audit log, if there is one.
    pub fn record_audit(&mut self, event: &str, details: serde_json::Value) {
        self.audit.record(event, details);
    }

    /// The operations that other members can ask of this node.
    pub fn member_calls(&self) -> MemberCalls {
        self.admin.member_calls.clone()
    }

    /// Answers a node that has authenticated with an invitation.
    fn serve_invited(&mut self, from: SocketAddr) -> AdminResponse {
        let has_replicated_rules = RuleList::read(&self.settings()).is_some();
        let join_bundle = self.admin.join_bundle.as_ref().map(|read| read(has_replicated_rules));
        let (outcome, response) = match join_bundle {
            Some(Ok(join_bundle)) => {
                ("sent the cluster secret".to_owned(), AdminResponse::JoinBundle(join_bundle))
            }
            Some(Err(error)) => (error.to_string(), AdminResponse::NotUnderstood),
            None => (
                "the cluster secret was not sent, because this member does not use TLS (`cluster.ca`)"
                    .to_owned(),
                AdminResponse::NotUnderstood,
            ),
        };
        self.audit.record("invited", json!({ "address": from.to_string(), "result": outcome }));
        tracing::info!(name: "invited", target: "peers", %from, "a host presented an invitation: {outcome}");
        response
    }

    fn request_change(&mut self, change: MemberChange) -> u64 {
        self.admin.last_request += 1;
        let request = self.admin.last_request;
        self.admin.pending.insert(request, PendingChange { result: None, waker: Waker::noop().clone() });
        self.handle(Input::ChangeMembers { request, change });
        request
    }
}

/// Serves `peer`, an admin client or an invited node, until it closes the connection, times out, or
/// sends a malformed request.
pub(super) async fn serve_admin<S: Stream>(
    mut stream: S,
    from: SocketAddr,
    peer: NodeId,
    shared: SharedNode<S>,
) {
    let serving = async {
        while let Some(frame) = with_timeout(read_frame(&mut stream)).await? {
            let admin_request = decode(&frame);
            let response = match admin_request.clone() {
                Some(AdminRequest::JoinBundle) if peer == INVITED => shared.borrow_mut().serve_invited(from),
                // An invited node may only fetch the secret, with which it can reconnect as an
                // admin.
                Some(_) if peer == INVITED => AdminResponse::NotUnderstood,
                Some(admin_request) => handle_request(&shared, from, admin_request).await,
                None => AdminResponse::NotUnderstood,
            };
            with_timeout(stream.write_all(&encode(&response))).await?;
            with_timeout(stream.flush()).await?;
            if admin_request.is_none() {
                break;
            }
        }
        Ok::<_, io::Error>(())
    };
    if let Err(error) = serving.await {
        tracing::debug!(
            name: "operator_lost", target: "peers",
            %from, "an admin connection failed: {error}"
        );
    }
}

async fn with_timeout<T>(future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(IO_TIMEOUT, future).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn handle_request<S: Stream>(
    shared: &SharedNode<S>,
    from: SocketAddr,
    admin_request: AdminRequest,
) -> AdminResponse {
    match admin_request {
        AdminRequest::Members => {
            let node = shared.borrow();
            let metadata = node.broker.metadata().cloned();
            metadata
                .map_or(AdminResponse::NotUnderstood, |metadata| AdminResponse::Members(Box::new(metadata)))
        }
        AdminRequest::Links => AdminResponse::Links(shared.borrow().lost_members()),
        AdminRequest::Look(path) if path == DIRECTORY_PATH => {
            let encoded = shared
                .borrow()
                .metadata()
                .map(|metadata| json!(metadata.without_settings().encode()[..]).to_string());
            encoded.map_or(AdminResponse::NotUnderstood, |json| AdminResponse::Seen(Ok(json)))
        }
        AdminRequest::Look(path) => {
            let response =
                async { Node::inspect_after_barrier(shared, &ApiRequest::parse(&path)?).await }.await;
            AdminResponse::Seen(response.map(|json| json.to_string()).map_err(|error| error.to_string()))
        }
        AdminRequest::Call { name, json } => {
            let calls = shared.borrow().member_calls();
            AdminResponse::Seen(calls.run(&name, &json).await)
        }
        AdminRequest::Change(change) if is_valid_change(&change) => {
            let request = shared.borrow_mut().request_change(change.clone());
            let decision = timeout(DECISION_TIMEOUT, decision(shared, request)).await;
            shared.borrow_mut().admin.pending.remove(&request);
            let outcome = match &decision {
                Ok(Ok(version)) => format!("committed in version {version} of the cluster directory"),
                Ok(Err(refusal)) => format!("refused, because {refusal}"),
                Err(_) => "not decided in time".to_owned(),
            };
            let details = json!({
                "what": "members", "address": from.to_string(), "change": format!("{change:?}"), "result": outcome,
            });
            shared.borrow_mut().audit.record("changed", details);
            tracing::info!(
                name: "members_change_asked", target: "peers",
                %from, ?change, "an operator requested a membership change: {outcome}"
            );
            decision.map_or(AdminResponse::Undecided, AdminResponse::Changed)
        }
        AdminRequest::Change(_) | AdminRequest::JoinBundle => AdminResponse::NotUnderstood,
    }
}

async fn decision<S: Stream>(shared: &SharedNode<S>, request: u64) -> Result<u64, MemberChangeError> {
    poll_fn(|context| {
        let mut node = shared.borrow_mut();
        let pending =
            node.admin.pending.get_mut(&request).expect("only the requesting task removes the entry");
        pending.waker.clone_from(context.waker());
        pending.result.take().map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
