//! Streams a cluster-wide packet trace as newline-delimited JSON, one object per packet.

use super::server::{Body, Server};
use crate::node::inspect::request::{ApiRequest, Query};
use crate::transport::Net;
use broker_core::ids::NodeId;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which the nodes are polled for traced packets.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// Maximum duration of a trace, in case its reader has abandoned it.
pub(super) const TRACE_DURATION_MAX: Duration = Duration::from_secs(600);

/// The state of one streaming trace response.
struct Reading<N: Net> {
    server: Rc<Server<N>>,
    /// The query string that selects the traced client or topic.
    wanted: String,
    /// The sequence number of the last packet read from each node.
    after: BTreeMap<NodeId, u64>,
    end: Instant,
}

/// Starts a trace and returns it as a streaming response body.
///
/// # Errors
/// If the query does not name exactly one client or one valid topic filter.
pub(super) fn begin<N: Net + Clone + 'static>(server: Rc<Server<N>>, query: &Query) -> Result<Body, String> {
    let pair = |name: &str| query.get(name).map(|value| (name.to_owned(), value.to_owned()));
    let pairs: Vec<(String, String)> = ["client", "topic"].into_iter().filter_map(pair).collect();
    let wanted = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    ApiRequest::parse(&format!("/trace?{wanted}")).map_err(|error| error.to_string())?;
    let reading =
        Reading { server, wanted, after: BTreeMap::new(), end: Instant::now() + TRACE_DURATION_MAX };
    let lines = stream::unfold(reading, |mut reading| async {
        let lines = reading.next().await?;
        Some((Ok::<_, Infallible>(Frame::data(lines)), reading))
    });
    Ok(Box::pin(StreamBody::new(lines)))
}

impl<N: Net + Clone + 'static> Reading<N> {
    /// Waits for the next lines. Returns `None` when the trace has ended.
    async fn next(&mut self) -> Option<Bytes> {
        while Instant::now() < self.end {
            // The first poll starts the trace. Sleep before every later poll: under heavy traffic
            // each poll returns packets, and the nodes would otherwise be polled in a busy loop.
            if !self.after.is_empty() {
                sleep(ASK_EVERY).await;
            }
            let path = |node| {
                let after = self.after.get(&node).copied().unwrap_or_default();
                format!("/trace?{}&after={after}", self.wanted)
            };
            let lines: String = match self.server.cluster.ask(path).await {
                Ok(answers) => answers.iter().map(|(node, answer)| self.lines(*node, answer)).collect(),
                Err(why) => {
                    self.end = Instant::now();
                    return Some(format!("{}\n", json!({ "error": why })).into());
                }
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
        }
        None
    }

    fn lines(&mut self, node: NodeId, answer: &Value) -> String {
        let mut lines = String::new();
        let mut line = |value: &Value| writeln!(lines, "{value}").expect("a String takes everything");
        if let Some(left_out @ 1..) = answer["left_out"].as_u64() {
            line(&json!({ "node": node.0, "left_out": left_out }));
        }
        for packet in answer["packets"].as_array().into_iter().flatten() {
            let mut packet = packet.clone();
            packet["node"] = json!(node.0);
            line(&packet);
        }
        self.after.extend(answer["last"].as_u64().map(|last| (node, last)));
        lines
    }
}
