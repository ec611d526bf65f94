//! The types that all destinations share: a notification's origin and text, and a failed attempt.

use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::config::{Config, host_name};
use quorate_common::escape::plain;
use std::fmt;
use std::time::Duration;

/// The node that sends notifications.
#[derive(Clone, Debug)]
pub(super) struct AlertSender {
    /// The cluster's name and this node's ID. `None` for a standalone node.
    pub(super) member: Option<(String, u32)>,
    /// The host name, if the operating system provides one.
    pub(super) host: Option<String>,
}

impl AlertSender {
    pub(super) fn new(config: &Config) -> Self {
        let member = config.cluster.as_ref().map(|cluster| (cluster.name.clone(), cluster.node));
        AlertSender { member, host: host_name().ok() }
    }

    /// A one-line summary of `alert`. It can name a client's topic, but is short and has no control
    /// characters. A header must encode its non-ASCII characters.
    pub(super) fn title(&self, alert: &Alert) -> String {
        let state = match alert.state {
            AlertState::Active => "FIRING",
            AlertState::Resolved => "RESOLVED",
        };
        let about = if alert.about.is_empty() { String::new() } else { format!(" ({:.100})", alert.about) };
        plain(&format!("[{state}] {self}: {}{about}", alert.alert)).into_owned()
    }
}

impl fmt::Display for AlertSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some((cluster, node)) => write!(f, "quorate {cluster}, node {node}"),
            None => f.write_str("quorate"),
        }
    }
}

/// Why a destination has not accepted a notification.
#[derive(Debug)]
pub(super) enum SendError<E> {
    /// A permanent failure: a retry would fail in the same way.
    Permanent(E),
    /// A later attempt may succeed. `retry_after` is zero unless the server asks for a pause.
    Temporary { cause: E, retry_after: Duration },
}

impl<E: fmt::Display> SendError<E> {
    /// Replaces the cause with its message.
    pub(super) fn into_message(self) -> SendError<String> {
        match self {
            SendError::Permanent(cause) => SendError::Permanent(cause.to_string()),
            SendError::Temporary { cause, retry_after } => {
                SendError::Temporary { cause: cause.to_string(), retry_after }
            }
        }
    }
}
