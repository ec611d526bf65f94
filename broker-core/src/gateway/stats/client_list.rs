//! The list of connected clients, for the admin API.

use super::counters::ConnCounters;
use crate::base::ids::ConnId;
use crate::base::time::Instant;
use crate::codec::packet::Version;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::connection_table::ConnectionTable;
use crate::view::entries::{ClientEntry, RedirectCandidate};
use crate::view::{ClientOrder, ClientView, ListPage, ListQuery};
use std::cmp::Ordering;

/// Lists the connected clients that match `query`, sorted by `order`.
pub(crate) fn list_clients(
    conns: &ConnectionTable,
    now: Instant,
    query: &ListQuery,
    order: ClientOrder,
) -> ListPage<ClientView> {
    let matching = conns.clients().filter(|(conn, connected)| {
        let user = connected.user_name().map_or("", |name| &**name);
        query.includes([&*connected.client_id, user, &conn.peer])
    });
    let first = ListPage::first_of(matching, query.limit, |one, other| compare(order, *one, *other));
    first.map(|(conn, connected)| client_view(conn, connected, now))
}

fn client_view(conn: &Conn, connected: &ConnectedClient, now: Instant) -> ClientView {
    let ConnCounters { since, messages_received, messages_sent, bytes_received, bytes_sent } = conn.counters;
    ClientView {
        client: connected.client_id.clone(),
        user: connected.user_name().cloned(),
        address: conn.peer.to_string(),
        protocol: match connected.version {
            Version::V3 => "3.1.1",
            Version::V5 => "5.0",
        },
        connected_s: now.saturating_since(since).as_secs(),
        clean: !connected.durable,
        subscriptions: connected.subscriptions.len() as u64,
        messages_received,
        messages_sent,
        bytes_received,
        bytes_sent,
        bytes_waiting: conn.send_buffer.bytes() as u64,
    }
}

fn compare(order: ClientOrder, one: (&Conn, &ConnectedClient), other: (&Conn, &ConnectedClient)) -> Ordering {
    let number = |(conn, connected): (&Conn, &ConnectedClient)| match order {
        ClientOrder::Name => 0,
        // The oldest connection sorts first.
        ClientOrder::Connected => u64::MAX - conn.counters.since.as_nanos(),
        ClientOrder::Subscriptions => connected.subscriptions.len() as u64,
        ClientOrder::MessagesReceived => conn.counters.messages_received,
        ClientOrder::MessagesSent => conn.counters.messages_sent,
        ClientOrder::BytesReceived => conn.counters.bytes_received,
        ClientOrder::BytesSent => conn.counters.bytes_sent,
        ClientOrder::BytesWaiting => conn.send_buffer.bytes() as u64,
    };
    number(other).cmp(&number(one)).then_with(|| one.1.client_id.cmp(&other.1.client_id))
}

impl ConnectionTable {
    /// The connected clients that are not scheduled to close.
    pub(crate) fn redirect_entries(&self) -> impl Iterator<Item = RedirectCandidate<'_>> {
        self.iter().filter(|(_, conn)| conn.is_client()).filter_map(|(id, conn)| {
            let connected = conn.connected().filter(|connected| !connected.order.is_closing())?;
            let (client, risk) = (&*connected.client_id, conn.reconnect_risk);
            Some(RedirectCandidate { conn: id, client, address: &conn.peer, risk })
        })
    }

    /// Iterates over the connected clients, excluding peer nodes.
    pub(crate) fn client_views(&self, now: Instant) -> impl Iterator<Item = (ConnId, ClientView)> {
        self.iter()
            .filter(|(_, conn)| !conn.is_peer && !conn.is_archive)
            .filter_map(move |(id, conn)| Some((id, client_view(conn, conn.connected()?, now))))
    }

    /// Returns the details of the connected client with the identifier `client`.
    pub(crate) fn client_entry(&self, client: &str, now: Instant) -> Option<ClientEntry<'_>> {
        let conn = self.get(self.of_client_id(client)?).filter(|conn| !conn.is_peer && !conn.is_archive)?;
        let connected = conn.connected()?;
        let subscriptions = connected.subscriptions.iter();
        Some(ClientEntry {
            view: client_view(conn, connected, now),
            keep_alive_s: connected.keep_alive.interval_s(),
            will_topic: connected.will.as_deref(),
            subscriptions: subscriptions
                .map(|(filter, one)| (filter, one.get().subscription.options))
                .collect(),
        })
    }
}
