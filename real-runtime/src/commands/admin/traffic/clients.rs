//! `quorate clients`: lists, shows, disconnects and bans the clients of all nodes.

use super::listing::{self, INCOMPLETE, counted, duration, id_arg, limit_arg, option, or_dash, print_list};
use crate::admin_types::v1::clients::{ClientSelector, Connection, ConnectionDetails, IdQuery, Kicked};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{fields, print_result};
use crate::commands::args::value;
use crate::error::Failure;
use crate::util::escape::plain;
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::{Value, json};

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    let user = || option("user", "NAME", "The clients of this user");
    let address =
        || option("address", "IP", "The clients at this IP address, or in a network such as 10.0.0.0/8");
    let selecting = |name, about| {
        Command::new(name)
            .about(about)
            .args([id_arg().required(false), user(), address(), yes_arg()])
            .group(ArgGroup::new("selection").args(["id", "user", "address"]).required(true))
    };
    let list = Command::new("list").about("List the connected clients").args([
        option("search", "TEXT", "A part of the client identifier, user or address"),
        user(),
        address(),
        limit_arg(),
    ]);
    listing::parent("clients", "List, show, disconnect or ban the clients of all nodes").subcommands([
        list,
        Command::new("show").about("Show a connected client and its subscriptions").arg(id_arg()),
        selecting("kick", "Disconnect clients; their sessions remain, and they may reconnect"),
        selecting("ban", "Disconnect clients and refuse them at every node").args([
            option("duration", "TIME", "Such as 90s, 15m, 12h or 7d [default: until the ban is removed]")
                .value_parser(parse_duration),
            option("reason", "TEXT", "A note for administrators"),
        ]),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    match matches.subcommand().expect("a subcommand is required") {
        ("list", matches) => list(matches),
        ("show", matches) => show(matches),
        ("kick", matches) => kick(matches),
        ("ban", matches) => ban(matches),
        (name, _) => unreachable!("the subcommand `{name}` is defined but not dispatched"),
    }
}

fn list(matches: &ArgMatches) -> Result<(), Failure> {
    let header = ["client", "user", "node", "address", "connected", "received", "sent"];
    print_list(matches, "/clients", &["search", "user", "address"], header, |Connection { node, client }| {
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

fn show(matches: &ArgMatches) -> Result<(), Failure> {
    let path = with_query("/client", &IdQuery { id: value(matches, "id") });
    let details: ConnectionDetails = Api::connect(matches)?.get(&path)?;
    print_result(matches, &details, |details| {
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
        ]) + &listing::subscriptions(&details.filters)
            + if details.is_complete { "" } else { INCOMPLETE }
    })
}

fn kick(matches: &ArgMatches) -> Result<(), Failure> {
    let (mut api, (selector, description)) = (Api::connect(matches)?, selection(matches));
    confirm(matches, &format!("disconnect {description}"))?;
    let kicked: Kicked = api.post("/clients/kick", &selector)?;
    print_result(matches, &kicked, |kicked| {
        format!("disconnected {}", counted(kicked.disconnected, "client"))
    })?;
    match kicked.unreachable.first() {
        None => Ok(()),
        Some(node) => Err(Failure::run(format!(
            "node {node} did not respond, so its clients may still be connected; check `quorate members`"
        ))),
    }
}

fn ban(matches: &ArgMatches) -> Result<(), Failure> {
    let (mut api, (selector, description)) = (Api::connect(matches)?, selection(matches));
    let duration_s = matches.get_one::<u32>("duration").copied();
    let period = duration_s.map_or_else(
        || "until the ban is removed".to_owned(),
        |seconds| format!("for {}", duration(seconds.into())),
    );
    confirm(matches, &format!("ban {description} {period}"))?;
    let request = json!({
        "client": selector.client, "user": selector.user, "address": selector.address,
        "duration_s": duration_s, "reason": matches.get_one::<String>("reason"),
    });
    let ban: Value = api.post("/bans", &request)?;
    print_result(matches, &ban, |_| format!("banned {} {period}", plain(&description)))
}

/// The selected clients, and a phrase that names them.
fn selection(matches: &ArgMatches) -> (ClientSelector, String) {
    let [client, user, address] =
        ["id", "user", "address"].map(|name| matches.get_one::<String>(name).cloned());
    let description = match (&client, &user, &address) {
        (Some(client), ..) => format!("the client \"{client}\""),
        (_, Some(user), _) => format!("all clients of the user \"{user}\""),
        (.., address) => format!("all clients at {}", or_dash(address.as_ref())),
    };
    (ClientSelector { client, user, address }, description)
}

/// Parses a positive number with an optional unit, and returns seconds.
fn parse_duration(text: &str) -> Result<u32, &'static str> {
    let units = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400), ("", 1)];
    let seconds =
        |(suffix, unit): (&str, u32)| text.strip_suffix(suffix)?.parse::<u32>().ok()?.checked_mul(unit);
    let parsed = units.into_iter().find_map(seconds).filter(|seconds| *seconds > 0);
    parsed.ok_or("write a duration between 1s and 49710d, such as 90s, 15m, 12h or 7d")
}

#[cfg(test)]
mod tests {
    use super::parse_duration;

    #[test]
    fn durations_have_an_optional_unit() {
        assert_eq!(
            ["90", "90s", "15m", "2h", "1d"].map(parse_duration),
            [90, 90, 900, 7_200, 86_400].map(Ok)
        );
        for invalid in ["", "0", "-1h", "h", "1.5h", "1w", "49711d"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }
}
