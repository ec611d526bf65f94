//! Serves admin connections on the cluster port: membership queries, membership changes, and joins
//! by invitation.

use super::{Node, SharedNode};
use crate::node::inspect::request::ApiRequest;
use crate::peer::admin_protocol::{
    AdminRequest, AdminResponse, JoinBundle, decode, encode, has_name, is_feasible,
};
use crate::peer::frames::read_frame;
use crate::peer::handshake::INVITED;
use crate::transport::Stream;
use broker_core::ids::NodeId;
use broker_core::membership::{Change, Directory, Refusal};
use broker_core::{FeatureLevel, Input};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// An admin connection is closed if a read or write makes no progress for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Timeout for the outcome of a membership change. Slightly longer than the core keeps retrying.
const DECISION_TIMEOUT: Duration = Duration::from_secs(6);

/// Loads the secrets that a joining node needs, or returns an error message.
pub(crate) type JoinBundleSource = Box<dyn Fn() -> Result<JoinBundle, String>>;

/// Pending membership changes, and the source of the secrets for invited nodes.
#[derive(Default)]
pub(super) struct Operators {
    last_request: u64,
    asked: BTreeMap<u64, Asked>,
    papers: Option<JoinBundleSource>,
}

impl fmt::Debug for Operators {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operators").field("asked", &self.asked).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Asked {
    result: Option<Result<u64, Refusal>>,
    waker: Waker,
}

impl Operators {
    /// Delivers the result of a membership change. The admin task may have timed out already.
    pub(super) fn decided(&mut self, request: u64, result: Result<u64, Refusal>) {
        if let Some(asked) = self.asked.get_mut(&request) {
            asked.result = Some(result);
            asked.waker.wake_by_ref();
        }
    }
}

impl<S: Stream> Node<S> {
    /// Whether all members can dial the address in `change`. The first feature level does not
    /// support host names.
    fn can_dial(&self, change: &Change) -> bool {
        let level = self.broker.directory().map(Directory::level).unwrap_or_default();
        level > FeatureLevel::FIRST || !has_name(change)
    }

    /// Sets the source of the secrets handed to invited nodes. Without one, they get nothing.
    pub(crate) fn set_join_bundle_source(&mut self, papers: JoinBundleSource) {
        self.operators.papers = Some(papers);
    }

    /// Answers a node that has authenticated with an invitation.
    fn answer_invited(&mut self, from: SocketAddr) -> AdminResponse {
        let papers = self.operators.papers.as_ref().map(|read| read());
        let (outcome, answer) = match papers {
            Some(Ok(papers)) => ("it got the cluster's secret".to_owned(), AdminResponse::Papers(papers)),
            Some(Err(why)) => (why, AdminResponse::NotUnderstood),
            None => (
                "this member does not encrypt, so it tells no secret".to_owned(),
                AdminResponse::NotUnderstood,
            ),
        };
        self.audit.tell("invited", json!({ "address": from.to_string(), "result": outcome }));
        tracing::info!(name: "invited", target: "peers", %from, "a machine came with an invitation: {outcome}");
        answer
    }

    fn request_change(&mut self, change: Change) -> u64 {
        self.operators.last_request += 1;
        let request = self.operators.last_request;
        self.operators.asked.insert(request, Asked { result: None, waker: Waker::noop().clone() });
        self.handle(Input::ChangeMembers { request, change });
        request
    }
}

/// Serves `who`, an admin client or an invited node, until it closes the connection, times out, or
/// sends a malformed request.
pub(super) async fn serve_admin<S: Stream>(
    mut stream: S,
    from: SocketAddr,
    who: NodeId,
    shared: SharedNode<S>,
) {
    let answering = async {
        while let Some(frame) = in_time(read_frame(&mut stream)).await? {
            let question = decode(&frame);
            let answer = match question.clone() {
                Some(AdminRequest::Papers) if who == INVITED => shared.borrow_mut().answer_invited(from),
                // An invited node may only fetch the secret. With that it can reconnect as an
                // admin.
                Some(_) if who == INVITED => AdminResponse::NotUnderstood,
                Some(question) => answer(&shared, from, question).await,
                None => AdminResponse::NotUnderstood,
            };
            in_time(stream.write_all(&encode(&answer))).await?;
            in_time(stream.flush()).await?;
            if question.is_none() {
                break;
            }
        }
        Ok::<_, io::Error>(())
    };
    if let Err(error) = answering.await {
        tracing::debug!(
            name: "operator_lost", target: "peers",
            %from, "the connection with an operator ended: {error}"
        );
    }
}

async fn in_time<T>(future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(SILENCE_MAX, future).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn answer<S: Stream>(
    shared: &SharedNode<S>,
    from: SocketAddr,
    question: AdminRequest,
) -> AdminResponse {
    match question {
        AdminRequest::Members => {
            let node = shared.borrow();
            let directory = node.broker.directory().cloned();
            directory
                .map_or(AdminResponse::NotUnderstood, |directory| AdminResponse::Members(Box::new(directory)))
        }
        AdminRequest::Links => AdminResponse::Links(shared.borrow().lost_members()),
        AdminRequest::Look(path) => {
            let looked = ApiRequest::parse(&path).and_then(|inquiry| shared.borrow_mut().look(&inquiry));
            AdminResponse::Seen(looked.map(|seen| seen.to_string()))
        }
        AdminRequest::Change(change) if is_feasible(&change) && shared.borrow().can_dial(&change) => {
            let request = shared.borrow_mut().request_change(change.clone());
            let decision = timeout(DECISION_TIMEOUT, decision(shared, request)).await;
            shared.borrow_mut().operators.asked.remove(&request);
            let outcome = match &decision {
                Ok(Ok(version)) => format!("it is so by version {version} of the directory"),
                Ok(Err(refusal)) => format!("refused, because {refusal}"),
                Err(_) => "not decided in time".to_owned(),
            };
            let details = json!({
                "what": "members", "address": from.to_string(), "change": format!("{change:?}"), "result": outcome,
            });
            shared.borrow_mut().audit.tell("changed", details);
            tracing::info!(
                name: "members_change_asked", target: "peers",
                %from, ?change, "an operator asked for a change of the members: {outcome}"
            );
            decision.map_or(AdminResponse::Undecided, AdminResponse::Changed)
        }
        AdminRequest::Change(_) | AdminRequest::Papers => AdminResponse::NotUnderstood,
    }
}

async fn decision<S: Stream>(shared: &SharedNode<S>, request: u64) -> Result<u64, Refusal> {
    poll_fn(|context| {
        let mut node = shared.borrow_mut();
        let asked = node.operators.asked.get_mut(&request).expect("who asked removes it");
        asked.waker.clone_from(context.waker());
        asked.result.take().map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
