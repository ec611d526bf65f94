//! Streams a cluster-wide packet trace as newline-delimited JSON, one object per packet.

use super::access_control::Peer;
use super::cluster::QueryError;
use super::merge::from_node;
use super::payload_access::PayloadAccess;
use super::response::ApiBody;
use super::state::ApiServer;
use broker_core::ids::NodeId;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use quorate_common::admin_types::cluster::TraceLine;
use quorate_common::admin_types::node::TracePage;
use quorate_common::admin_types::v1::Role;
use quorate_common::admin_types::{VerbatimJson, to_json};
use quorate_node::node::inspect::request::{ApiRequest, QueryParams};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which the nodes are polled for traced packets.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum duration of a trace, in case its reader has abandoned it.
pub(super) const TRACE_DURATION_MAX: Duration = Duration::from_secs(600);

/// The state of one streaming trace response.
struct TraceReader {
    server: Rc<ApiServer>,
    role: Role,
    peer: Peer,
    /// The query string that selects the traced client or topic.
    filter: String,
    /// The sequence number of the last packet read from each node.
    after: BTreeMap<NodeId, u64>,
    end: Instant,
}

/// Starts a trace and returns it as a streaming response body.
///
/// # Errors
/// If the query does not name exactly one client or one valid topic filter.
pub(super) fn start(
    server: Rc<ApiServer>,
    role: Role,
    peer: Peer,
    query: &QueryParams,
) -> Result<ApiBody, QueryError> {
    let pair = |name: &str| query.get(name).map(|value| (name.to_owned(), value.to_owned()));
    let pairs: Vec<(String, String)> = ["client", "topic"].into_iter().filter_map(pair).collect();
    let filter = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    ApiRequest::parse(&format!("/trace?{filter}"))?;
    let reader = TraceReader {
        server,
        role,
        peer,
        filter,
        after: BTreeMap::new(),
        end: Instant::now() + TRACE_DURATION_MAX,
    };
    let lines = stream::unfold(reader, |mut reader| async {
        let lines = reader.next().await?;
        Some((Ok(Frame::data(lines)), reader))
    });
    Ok(Box::pin(StreamBody::new(lines)))
}

impl TraceReader {
    /// Waits for the next lines. Returns `None` when the trace has ended.
    async fn next(&mut self) -> Option<Bytes> {
        while Instant::now() < self.end {
            // The first poll starts the trace. Sleep before every later poll: under heavy traffic
            // each poll returns packets, and the nodes would otherwise be polled in a busy loop.
            if !self.after.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
            let path = |node| {
                let after = self.after.get(&node).copied().unwrap_or_default();
                format!("/trace?{}&after={after}", self.filter)
            };
            let lines: String = match self.server.cluster.query_all(path).await {
                Ok(pages) => pages.into_iter().map(|(node, page)| self.lines(node, page)).collect(),
                Err(error) => {
                    self.end = Instant::now();
                    return Some(encode(&TraceLine::Error { error: error.to_string() }).into());
                }
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
        }
        None
    }

    /// Encodes the traced packets in `page` as JSON lines, and records the sequence number of the
    /// last one, so that the next poll of `node` continues after it.
    fn lines(&mut self, node: NodeId, mut page: TracePage<VerbatimJson<()>>) -> String {
        // The access rules can change during a trace.
        let access = PayloadAccess::of(&self.server, self.role, self.peer);
        page.packets.iter_mut().for_each(|packet| access.redact_relayed(packet));
        self.after.extend(page.last.map(|last| (node, last)));
        let dropped =
            (page.dropped > 0).then_some(TraceLine::Dropped { node: node.0, left_out: page.dropped });
        let packets = from_node(node, page.packets).map(TraceLine::Packet);
        dropped.into_iter().chain(packets).map(|line| encode(&line)).collect()
    }
}

fn encode(line: &TraceLine) -> String {
    format!("{}\n", to_json(line))
}
