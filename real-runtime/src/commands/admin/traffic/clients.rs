//! `quorate clients`: lists, shows, balances, disconnects and bans the clients of all nodes.

use super::{balance, devices};
use crate::commands::admin::access::bans;
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::listing::{
    self, ClientId, INCOMPLETE, ListLimit, counted, duration, or_dash, print_list,
};
use crate::commands::admin::render::{fields, print_result};
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::clients::{ClientSelector, Connection, ConnectionDetails, KickResult};
use quorate_common::error::Failure;

/// List, show, balance, disconnect or ban the clients of all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct ClientsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: ClientsCommand,
}

#[derive(Subcommand)]
enum ClientsCommand {
    /// List the connected clients
    List {
        /// A part of the client identifier, user or address
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// The clients of this user
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// The clients at this IP address, or in a network such as 10.0.0.0/8
        #[arg(long, value_name = "IP")]
        address: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Show a connected client and its subscriptions
    Show(ClientId),
    /// Disconnect clients; their sessions remain, and they may reconnect
    Kick {
        #[command(flatten)]
        target: ClientTarget,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    Balance(balance::BalanceOptions),
    /// Ban and disconnect clients; the same as `quorate bans add`
    Ban(bans::BanOptions),
}

#[derive(Args, Clone)]
#[group(required = true, multiple = false)]
struct ClientTarget {
    /// The client identifier
    #[arg(value_name = "CLIENT")]
    id: Option<String>,
    /// The clients of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The clients at this IP address, or in a network such as 10.0.0.0/8
    #[arg(long, value_name = "IP")]
    address: Option<String>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(ClientsOptions { admin, action }: &ClientsOptions) -> Result<(), Failure> {
    match action {
        ClientsCommand::List { search, user, address, limit } => {
            let query = [("search", search), ("user", user), ("address", address)];
            list(admin, &with_query("/clients", &query), *limit)
        }
        ClientsCommand::Show(client) => show(admin, client),
        ClientsCommand::Kick { target, confirmation } => kick(admin, target, *confirmation),
        ClientsCommand::Balance(options) => balance::execute(admin, options),
        ClientsCommand::Ban(options) => bans::ban(admin, options),
    }
}

fn list(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header = ["client", "user", "node", "address", "connected", "received", "sent"];
    print_list(admin, path, limit, header, |Connection { node, client, .. }| {
        [
            client.client.clone(),
            or_dash(client.user.as_ref()),
            node.to_string(),
            client.address.clone(),
            duration(client.connected_s),
            client.messages_received.to_string(),
            client.messages_sent.to_string(),
        ]
    })
}

fn show(admin: &AdminOptions, client: &ClientId) -> Result<(), Failure> {
    let details: ConnectionDetails = admin.connect()?.get(&client.path("/client"))?;
    print_result(admin.format, &details, |details| {
        let client = &details.connection.client;
        let traffic =
            |messages, bytes| format!("{}, {}", counted(messages, "message"), counted(bytes, "byte"));
        fields([
            ("client", client.client.clone()),
            ("user", or_dash(client.user.as_ref())),
            ("node", details.connection.node.to_string()),
            ("address", client.address.clone()),
            ("protocol", client.protocol.clone()),
            ("session", if client.clean { "clean" } else { "persistent" }.to_owned()),
            ("connected", duration(client.connected_s)),
            ("keep alive", duration(details.keep_alive_s.into())),
            ("will topic", or_dash(details.will_topic.as_ref())),
            ("received", traffic(client.messages_received, client.bytes_received)),
            ("sent", traffic(client.messages_sent, client.bytes_sent)),
            ("send buffer", counted(client.bytes_waiting, "byte")),
        ]) + &details
            .device
            .as_ref()
            .map_or(String::new(), |device| format!("\n{}", fields(devices::history(device))))
            + &listing::subscriptions(&details.filters)
            + if details.is_complete { "" } else { INCOMPLETE }
    })
}

fn kick(admin: &AdminOptions, target: &ClientTarget, confirmation: ConfirmFlag) -> Result<(), Failure> {
    let (mut api, (selector, description)) = (admin.connect()?, selection(target.clone()));
    confirmation.ask(&format!("disconnect {description}"))?;
    let kicked: KickResult = api.post("/clients/kick", &selector)?;
    print_result(admin.format, &kicked, |kicked| {
        format!("disconnected {}", counted(kicked.disconnected, "client"))
    })?;
    match kicked.unreachable.first() {
        None => Ok(()),
        Some(node) => Err(Failure::run(format!(
            "node {node} did not respond, so its clients may still be connected; check `quorate members`"
        ))),
    }
}

/// The selected clients, and a phrase that names them.
fn selection(ClientTarget { id: client, user, address }: ClientTarget) -> (ClientSelector, String) {
    let description = match (&client, &user, &address) {
        (Some(client), ..) => format!("the client \"{client}\""),
        (_, Some(user), _) => format!("all clients of the user \"{user}\""),
        (.., address) => format!("all clients at {}", or_dash(address.as_ref())),
    };
    (ClientSelector { client, user, address }, description)
}
