//! The types of the routes for connected clients.

use super::devices::Device;
use super::sessions::SubscriptionDetails;
use crate::admin_types::node::Client;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects a page of the connected clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClientsQuery {
    /// A part of the client identifier, user name or address, in any case.
    pub search: Option<String>,
    /// The exact user name.
    pub user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub address: Option<String>,
    /// By default `client`. Numbers sort in descending order. A client whose number changes between
    /// two pages may be skipped or repeated.
    pub sort: Option<ClientSort>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The field by which clients are sorted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientSort {
    #[default]
    Client,
    ConnectedS,
    Subscriptions,
    MessagesReceived,
    MessagesSent,
    BytesReceived,
    BytesSent,
    BytesWaiting,
}

/// Names one client or session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IdQuery {
    /// The client identifier.
    pub id: String,
}

/// A connected client and its node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Connection {
    /// The node that the client is connected to.
    pub node: u32,
    #[serde(flatten)]
    pub client: Client,
    /// The valid and authorized publishes of all connections with this client identifier.
    pub published: Option<u64>,
    /// The refused publishes and subscriptions of all connections with this client identifier.
    pub denied: Option<u64>,
}

/// A connected client with its settings and subscriptions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionDetails {
    #[serde(flatten)]
    pub connection: Connection,
    /// The negotiated keep alive; 0 if it is disabled.
    pub keep_alive_s: u16,
    pub will_topic: Option<String>,
    /// The subscriptions of the connection and of its session.
    pub filters: Vec<SubscriptionDetails>,
    /// The record of all connections with this client identifier.
    pub device: Option<Device>,
    /// False if a node did not respond, so that subscriptions may be missing.
    pub is_complete: bool,
}

/// Selects the clients that match all given fields. At least one field is required.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClientSelector {
    /// The client identifier.
    pub client: Option<String>,
    /// The user name.
    pub user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub address: Option<String>,
}

/// The result of disconnecting clients.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Kicked")]
pub struct KickResult {
    /// The number of closed connections.
    pub disconnected: u64,
    /// The nodes that did not respond. Their clients may still be connected.
    pub unreachable: Vec<u32>,
}
