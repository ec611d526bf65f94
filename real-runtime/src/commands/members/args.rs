//! The command line of `quorate members`.

use crate::commands::admin::confirm::yes_arg;
use crate::commands::admin::render::json_arg;
use crate::commands::args::{flag, replicas_argument, value};
use crate::commands::node_selector::connection_args;
use broker_core::ids::NodeId;
use broker_core::membership::{Change, Member, Weight};
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::address::Address;
use std::path::PathBuf;

/// Arguments of `quorate members`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembersArgs {
    /// The configuration file of any member.
    pub config: Option<PathBuf>,
    /// The membership change to make. `None` lists the members.
    pub change: Option<Change>,
    /// Whether to wait until rebalancing has finished.
    pub wait: bool,
}

impl MembersArgs {
    /// Reads the arguments from the matches of [`command`].
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        // Global options appear in the subcommand's matches, regardless of their position on the
        // command line.
        let (change, options) = match matches.subcommand() {
            Some((name, matches)) => (Some(change(name, matches)), matches),
            None => (None, matches),
        };
        let config = options.get_one::<PathBuf>("config").cloned();
        MembersArgs { config, change, wait: options.get_flag("wait") }
    }
}

/// Defines the subcommand.
pub(crate) fn command() -> Command {
    let node = |name: &'static str, help: &'static str| {
        Arg::new(name).value_name(name).required(true).value_parser(value_parser!(u32).range(1..)).help(help)
    };
    let address = || {
        Arg::new("ADDR")
            .value_name("ADDR")
            .required(true)
            .value_parser(value_parser!(Address))
            .help("The node's address for other members, ADDRESS:PORT or NAME:PORT")
    };
    let change = |name: &'static str, about: &'static str| Command::new(name).about(about);
    Command::new("members")
        .about("List the members; admit, drain, move, remove or replace one")
        .args(connection_args())
        .arg(json_arg())
        .arg(
            flag("wait", "Wait until rebalancing has finished, or until the node is safe to stop")
                .global(true),
        )
        .subcommand(
            change("join", "Admit a node with `cluster.joins = true`; `quorate join` does this by itself")
                .arg(node("NODE", "The node's ID, never used by any member before"))
                .arg(address())
                .arg(
                    Arg::new("weight")
                        .long("weight")
                        .value_name("W")
                        .value_parser(value_parser!(u8).range(1..))
                        .help("Its share of the replicas, relative to the other members [default: 1]"),
                )
                .arg(
                    Arg::new("domain").long("domain").value_name("D").help(
                        "The node's failure domain, such as a room; replicas are spread across domains",
                    ),
                ),
        )
        .subcommand(
            change("drain", "Move data and clients away from a member, until `members serve`")
                .arg(node("NODE", "The member")),
        )
        .subcommand(super::safe_to_stop::command())
        .subcommand(change("serve", "Return a drained member to service").arg(node("NODE", "The member")))
        .subcommand(
            change("leave", "Remove a member after moving its data and clients away; its ID is never reused")
                .args([node("NODE", "The member"), yes_arg()]),
        )
        .subcommand(
            change("replace", "Replace a member with a new node, for example after a disk failure")
                .arg(node("OLD", "The member to replace"))
                .arg(node("NEW", "The new node's ID, never used by any member before"))
                .arg(address()),
        )
        .subcommand(
            change("address", "Change a member's address; the member keeps its ID and data")
                .arg(node("NODE", "The member"))
                .arg(address()),
        )
        .subcommand(
            change("replicas", "Change the number of replicas per shard; 5 tolerate two node failures")
                .args([replicas_argument().required(true).help("The new replica count"), yes_arg()]),
        )
}

/// The membership change that the subcommand `name` requests.
fn change(name: &str, matches: &ArgMatches) -> Change {
    let node = |name: &str| NodeId(value::<u32>(matches, name));
    let address = || value::<Address>(matches, "ADDR").to_string();
    match name {
        "join" => {
            let node = node("NODE");
            let weight = matches.get_one::<u8>("weight").copied().map(Weight).unwrap_or_default();
            let domain = matches.get_one::<String>("domain").cloned().unwrap_or_default();
            Change::Join { node, member: Member { weight, domain, ..Member::plain(node, address()) } }
        }
        "drain" => Change::Drain(node("NODE")),
        "serve" => Change::Serve(node("NODE")),
        "leave" => Change::Leave(node("NODE")),
        "address" => Change::Address { node: node("NODE"), address: address() },
        "replicas" => Change::Replicas(value::<u8>(matches, "replicas")),
        _ => Change::Replace { old: node("OLD"), new: node("NEW"), address: address() },
    }
}
