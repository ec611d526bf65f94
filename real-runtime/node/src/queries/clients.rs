//! Lists and disconnects the clients of one member.

use super::page::{Pager, PartialPage};
use super::search::SearchTerm;
use crate::node::member_calls::MemberCall;
use crate::production::ProductionNode;
use broker_core::ids::ConnId;
use broker_core::internal::activity::DeviceRecord;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::view::ClientView;
use quorate_common::admin_types::node::Client;
use quorate_common::admin_types::v1::clients::{ClientSelector, ClientSort, Connection};
use quorate_common::config::IpNetwork;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A client's sort key: the sort field's value (inverted, for descending order), client identifier and node.
pub type ClientKey = (u64, String, u32);

pub fn sort_key(sort: ClientSort, connection: &Connection) -> ClientKey {
    let client = &connection.client;
    let number = match sort {
        ClientSort::Client => 0,
        ClientSort::ConnectedS => client.connected_s,
        ClientSort::Subscriptions => client.subscriptions,
        ClientSort::MessagesReceived => client.messages_received,
        ClientSort::MessagesSent => client.messages_sent,
        ClientSort::BytesReceived => client.bytes_received,
        ClientSort::BytesSent => client.bytes_sent,
        ClientSort::BytesWaiting => client.bytes_waiting,
    };
    (!number, client.client.clone(), connection.node)
}

/// Parses the address of a selector. The error is a sentence for the operator.
pub fn network(selector: &ClientSelector) -> Result<Option<IpNetwork>, String> {
    let parse = |text: &str| text.parse().map_err(|error| format!("`address` is {error}"));
    selector.address.as_deref().map(parse).transpose()
}

fn select(
    browser: &NodeBrowser<'_>,
    selector: &ClientSelector,
) -> Result<impl Iterator<Item = (ConnId, ClientView)>, String> {
    let network = network(selector)?;
    Ok(browser.clients().filter(move |(_, view)| {
        selector.client.as_deref().is_none_or(|client| *view.client == *client)
            && selector.user.as_deref().is_none_or(|user| view.user.as_deref() == Some(user))
            && network.is_none_or(|network| {
                view.address.parse::<SocketAddr>().is_ok_and(|address| network.contains(address.ip()))
            })
    }))
}

/// Lists this member's candidates for one page of the cluster-wide client list.
#[derive(Serialize, Deserialize)]
pub struct ListClients {
    pub search: SearchTerm,
    pub selector: ClientSelector,
    pub sort: ClientSort,
    pub pager: Pager<ClientKey>,
}

impl MemberCall for ListClients {
    const NAME: &'static str = "clients.list";
    type Response = PartialPage<Connection>;
}

impl ListClients {
    pub fn run(self, node: &ProductionNode, own: u32) -> Result<PartialPage<Connection>, String> {
        let mut node = node.borrow_mut();
        let mut page = self.page(&node.browse().map_err(|error| error.to_string())?, own)?;
        for connection in &mut page.items {
            let record = node.activity().and_then(|activity| activity.devices.get(&connection.client.client));
            let counts = record.map(DeviceRecord::counts);
            (connection.published, connection.denied) =
                counts.map(|counts| (counts.published, counts.denied)).unzip();
        }
        Ok(page)
    }

    fn page(self, browser: &NodeBrowser<'_>, node: u32) -> Result<PartialPage<Connection>, String> {
        let search = self.search.into_matcher();
        let found = select(browser, &self.selector)?.filter(|(_, view)| {
            search.includes([&*view.client, view.user.as_deref().unwrap_or_default(), &view.address])
        });
        let connections = found.map(|(_, view)| Connection {
            node,
            client: Client::from(view),
            published: None,
            denied: None,
        });
        Ok(self.pager.partial(connections, |connection| sort_key(self.sort, connection)))
    }
}

/// Closes the selected connections, and returns their number.
#[derive(Serialize, Deserialize)]
pub struct KickClients(pub ClientSelector);

impl MemberCall for KickClients {
    const NAME: &'static str = "clients.kick";
    type Response = u64;
}

impl KickClients {
    pub fn run(self, node: &ProductionNode) -> Result<u64, String> {
        let mut node = node.borrow_mut();
        let browser = node.browse().map_err(|error| error.to_string())?;
        let selected: Vec<ConnId> = select(&browser, &self.0)?.map(|(conn, _)| conn).collect();
        for conn in &selected {
            node.disconnect(*conn);
        }
        Ok(selected.len() as u64)
    }
}
