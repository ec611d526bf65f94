//! The mock server that receives the alerts.

use broker_core::internal::base::rng::Rng;
use serde_json::Value;

/// A replicated destination that accepts every notification.
pub(super) const STEADY: &str = "steady";
/// A replicated destination that often fails.
pub(super) const FLAKY: &str = "flaky";
/// A replicated destination that the operator adds and removes.
pub(super) const TEMPORARY: &str = "temporary";
/// The destination in the configuration files. In some runs one file lacks it, so the other members notify it.
pub(super) const FILE: &str = "file";

/// A destination that comes and goes in the files. Its notifications are not judged.
pub(super) const CHAT: &str = "chat";

/// The number of a process's attempts that can fail in a row.
const FAILURES_MAX: usize = 2;

pub(super) fn url(destination: &str) -> String {
    format!("http://127.0.0.1:1/{destination}")
}

/// One attempt to deliver a notification.
#[derive(Clone, Debug)]
pub(super) struct WebhookPost {
    pub(super) at: u64,
    pub(super) node: usize,
    /// The start of the sending process.
    pub(super) started_at: u64,
    pub(super) destination: String,
    /// The name and the subject of the alert.
    pub(super) alert: String,
    pub(super) is_active: bool,
    pub(super) occurrence: u64,
    pub(super) since_ms: u64,
    /// The earliest time of the next attempt. `None` if this one has succeeded.
    pub(super) retry_at: Option<u64>,
}

impl WebhookPost {
    /// Whether one process has sent both.
    pub(super) fn has_sender_of(&self, other: &WebhookPost) -> bool {
        (self.node, self.started_at) == (other.node, other.started_at)
    }
}

/// The name and the subject of an alert in JSON, whether it is active, and its occurrence.
pub(super) fn parse(alert: &Value) -> (String, bool, u64) {
    let [name, about] =
        ["alert", "about"].map(|field| alert[field].as_str().expect("an alert has this field"));
    let occurrence = alert["occurrence"].as_u64().expect("an alert has an occurrence");
    (format!("{name} {about}").trim_end().to_owned(), alert["state"] == "active", occurrence)
}

pub(super) struct MockWebhook {
    rng: Rng,
    /// Whether the flaky destination fails as long as it can.
    pub(super) is_down: bool,
    pub(super) posts: Vec<WebhookPost>,
}

impl MockWebhook {
    pub(super) fn new(seed: u64) -> Self {
        MockWebhook { rng: Rng::from_seed(seed).fork("webhook"), is_down: false, posts: Vec::new() }
    }

    /// Records `post`, and returns the status and the `Retry-After` of the response.
    pub(super) fn receive(&mut self, mut post: WebhookPost) -> (u16, u64) {
        let earlier =
            self.posts.iter().rev().filter(|other| other.destination == FLAKY && other.has_sender_of(&post));
        let failures = earlier.take_while(|other| other.retry_at.is_some()).count();
        let mut response = (200, 0);
        if failures < FAILURES_MAX && post.destination == FLAKY && (self.is_down || self.rng.chance(1, 2)) {
            response = if self.is_down {
                (503, 25)
            } else {
                *self.rng.pick(&[(500, 0), (408, 0), (503, 3), (429, 25)])
            };
            post.retry_at = Some(post.at + 1_000 * response.1.max(1));
        }
        self.posts.push(post);
        response
    }
}
