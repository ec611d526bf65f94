//! The client of the routes that relay admin requests to a member, for operators without the cluster secret.

use super::client::{HttpClient, HttpResponse};
use super::failover::{CHOICE_TIMEOUT, FailoverClient};
use crate::admin_client::{AdminError, AdminRelay};
use broker_core::ids::NodeId;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::{Method, StatusCode};
use quorate_common::address::Address;
use quorate_common::admin_types::v1::ErrorBody;
use quorate_common::admin_types::v1::members::MemberAddresses;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::peer::admin_protocol::{AdminRequest, encode};
use quorate_node::peer::frames::HEADER_BYTES;
use std::cell::RefCell;
use std::io;
use std::time::Duration;

/// Longer than the relaying node's own timeouts, whose errors say more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends admin requests through one node, and chooses again if that node fails.
#[derive(Debug)]
pub struct HttpRelay {
    nodes: FailoverClient,
    chosen: RefCell<Option<HttpClient>>,
}

impl HttpRelay {
    pub fn new(nodes: FailoverClient) -> Self {
        HttpRelay { nodes, chosen: RefCell::default() }
    }

    /// The members, with the addresses at which the relaying node dials them.
    ///
    /// # Errors
    /// If no node responds, or the architecture has no dynamic membership.
    pub async fn members(&self) -> Result<Vec<(NodeId, Address)>, Failure> {
        let failed = |error: AdminError| Failure::run(error.to_string());
        let body = self.send("", None).await.map_err(failed)?;
        let MemberAddresses { members, is_static } =
            serde_json::from_slice(&body).map_err(|_| failed(AdminError::NotUnderstood))?;
        if members.is_empty() {
            return Err(Failure::usage("this is a standalone node, which has no members; see `quorate top`"));
        }
        if is_static {
            return Err(Failure::usage(
                "this architecture has a static membership; edit `cluster.members` in the configuration of \
                 each member, and restart the members",
            ));
        }
        let parsed = members.iter().map(|member| Some((NodeId(member.node), member.address.parse().ok()?)));
        parsed.collect::<Option<_>>().ok_or_else(|| failed(AdminError::NotUnderstood))
    }

    /// Sends a request to a route below `/api/v1/members`: a POST if there is a `body`.
    async fn send(&self, route: &str, body: Option<Bytes>) -> Result<Bytes, AdminError> {
        let chosen = self.chosen.borrow().clone();
        let client = match chosen {
            Some(client) => client,
            None => self.nodes.choose(CHOICE_TIMEOUT).await.map_err(io::Error::other)?,
        };
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let (path, body) =
            (format!("/api/v1/members{route}"), body.map(|body| ("application/octet-stream", body)));
        let result = client.send(&mut None, method, &path, body, REQUEST_TIMEOUT).await;
        self.chosen.replace(result.is_ok().then(|| client.clone()));
        let HttpResponse { status, body } = result.map_err(io::Error::other)?;
        if status.is_success() {
            return Ok(body);
        }
        let message = serde_json::from_slice(&body).map(|ErrorBody { error }| plain(&error).into_owned());
        Err(match (status, message) {
            (StatusCode::NOT_FOUND, _) | (_, Err(_)) => {
                AdminError::RelayRefused(format!("{} returned {status}; check the address", client.address()))
            }
            (StatusCode::SERVICE_UNAVAILABLE, Ok(message)) => io::Error::other(message).into(),
            (StatusCode::UNAUTHORIZED, Ok(message)) => {
                AdminError::RelayRefused(format!("{message} (for this command: --token-file FILE)"))
            }
            (_, Ok(message)) => AdminError::RelayRefused(message),
        })
    }
}

impl AdminRelay for HttpRelay {
    fn request<'a>(
        &'a self,
        node: NodeId,
        request: &'a AdminRequest,
    ) -> LocalBoxFuture<'a, Result<Bytes, AdminError>> {
        Box::pin(async move {
            let part = match request {
                AdminRequest::Members => "members",
                AdminRequest::Links => "links",
                AdminRequest::Look(path) => path.trim_start_matches('/'),
                AdminRequest::Change(_) => {
                    let body = encode(request).slice(HEADER_BYTES..);
                    return self.send(&format!("/change?node={node}"), Some(body)).await;
                }
                AdminRequest::JoinBundle | AdminRequest::Call { .. } => {
                    return Err(AdminError::NotUnderstood);
                }
            };
            self.send(&format!("/view?node={node}&part={part}"), None).await
        })
    }
}
