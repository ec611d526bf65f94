//! Command-line parsing.

mod bench;
pub mod certs;
pub mod check;
pub mod dev;
pub(crate) mod health;
pub mod import_acl;
pub mod invitation;
pub mod members;
mod monitoring_commands;
pub mod passwd;
pub mod prepare;
pub mod serve;
mod setup_commands;
pub(crate) mod top;

pub use setup_commands::CertsArgs;

use crate::config::ArchitectureOption;
use crate::util::address::Address;
use broker_core::ids::NodeId;
use broker_core::membership::{Change, Member, Weight};
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::net::SocketAddr;
use std::path::PathBuf;

/// A parsed command for `main` to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Run a development cluster on this host.
    Dev(DevArgs),
    /// Serve MQTT.
    Serve(ServeArgs),
    /// Show the members of a cluster, or change them.
    Members(MembersArgs),
    /// Edit a password file.
    Passwd(PasswdArgs),
    /// Print the default configuration with its documentation.
    Config {
        /// Whether to print a Markdown reference page instead of TOML.
        markdown: bool,
    },
}

/// Arguments of `quorate serve`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServeArgs {
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// The `--listen` values that are IP addresses. If this or `listen_names` is non-empty, the two
    /// replace the configured listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The `--listen` values that have host names.
    pub listen_names: Vec<Address>,
    /// Overrides the configured data directory.
    pub data: Option<PathBuf>,
    /// Whether to shut down at EOF on standard input.
    pub until_stdin_ends: bool,
}

/// Arguments of `quorate dev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DevArgs {
    /// Number of nodes.
    pub nodes: u16,
    /// MQTT port of the first node. The other nodes use consecutive ports.
    pub port: u16,
    /// Parent directory for the files of all nodes.
    pub data: PathBuf,
    /// Whether to restart a node that exits.
    pub restart: bool,
    /// The cluster architecture.
    pub architecture: ArchitectureOption,
}

impl Default for DevArgs {
    fn default() -> Self {
        DevArgs {
            nodes: 3,
            port: 1883,
            data: PathBuf::from("./quorate-dev"),
            restart: true,
            architecture: ArchitectureOption::default(),
        }
    }
}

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

/// Maximum width of help text in characters, regardless of the terminal's width.
const HELP_WIDTH: usize = 100;
/// Maximum number of nodes for `quorate dev`.
const DEV_NODES_MAX: i64 = 16;
/// Maximum port of the first node. Leaves enough higher ports for the other nodes and for the peer
/// listeners.
const DEV_PORT_MAX: i64 = 65_000;

/// Arguments of `quorate passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswdArgs {
    /// The password file.
    pub file: PathBuf,
    /// The user name.
    pub user: String,
    /// Whether to read the password from the first line of standard input.
    pub stdin: bool,
    /// Whether to remove the user.
    pub delete: bool,
}

/// Parses the process arguments. Exits after `--help`, `--version` or a usage error (status 2).
/// Commands that `Request` cannot express, such as `certs` or `bench`, are executed here and then
/// exit too.
pub fn parse() -> Request {
    let matches = command().get_matches();
    let carried_out = setup_commands::carry_out(&matches)
        .or_else(|| monitoring_commands::carry_out(&matches))
        .or_else(|| bench::carry_out(&matches))
        .or_else(|| dev_with_replicas(&matches));
    match carried_out {
        None => request(&matches),
        Some(Ok(())) => std::process::exit(0),
        Some(Err(failure)) => failure.end(),
    }
}

fn command() -> Command {
    Command::new("quorate")
        .max_term_width(HELP_WIDTH)
        .version(env!("CARGO_PKG_VERSION"))
        .about("An MQTT broker, standalone or clustered. Without a command, runs a local three-node trial cluster.")
        .after_help(
            "Examples:\n  quorate                                  run a local trial cluster\n  \
             quorate passwd passwords alice           add a user\n  \
             quorate config > quorate.toml            create a configuration\n  \
             quorate serve --config quorate.toml      serve\n  \
             quorate members --config quorate.toml    list the cluster members\n  \
             quorate bench localhost:1883             measure a broker",
        )
        .subcommand(
            Command::new("dev")
                .about("Run a local development cluster. Each node is a separate process that can be killed")
                .args(dev_args()),
        )
        .subcommand(Command::new("serve").about("Serve MQTT, standalone or as a cluster member").args(serve_args()))
        .subcommand(members_command())
        .subcommand(
            Command::new("passwd")
                .about("Add a user to a password file, change a password, or remove a user")
                .arg(
                    Arg::new("file")
                        .value_name("FILE")
                        .required(true)
                        .value_parser(value_parser!(PathBuf))
                        .help("The password file; created if it does not exist"),
                )
                .arg(Arg::new("user").value_name("USER").required(true).help("The user's name"))
                .arg(flag("stdin", "Read the password from the first line of standard input"))
                .arg(flag(
                    "scram",
                    "Also allow login with SCRAM-SHA-256, which authenticates without sending the password",
                ))
                .arg(flag("delete", "Remove the user").conflicts_with_all(["stdin", "scram"])),
        )
        .subcommand(
            Command::new("config")
                .about("Print a configuration file with every option, its default and its description")
                .arg(flag("markdown", "Print a Markdown reference page instead")),
        )
        .subcommands(monitoring_commands::commands())
        .subcommand(bench::command())
        .subcommands(setup_commands::commands())
}

fn passwd(matches: &ArgMatches) -> PasswdArgs {
    PasswdArgs {
        file: matches.get_one::<PathBuf>("file").cloned().expect("clap requires FILE"),
        user: matches.get_one::<String>("user").cloned().expect("clap requires USER"),
        stdin: matches.get_flag("stdin"),
        delete: matches.get_flag("delete"),
    }
}

/// Runs `quorate dev --replicas N`, which [`DevArgs`] cannot express.
fn dev_with_replicas(matches: &ArgMatches) -> Option<Result<(), crate::error::Failure>> {
    let options = matches.subcommand_matches("dev")?;
    let replicas = *options.get_one::<u8>("replicas")?;
    Some(dev::run_with_replicas(&dev(options), Some(replicas)))
}

fn dev_args() -> [Arg; 6] {
    [
        Arg::new("architecture")
            .long("architecture")
            .value_name("NAME")
            .value_parser(PossibleValuesParser::new(ArchitectureOption::ALL.map(|(name, _)| name)))
            .help("The cluster architecture; docs/report/architectures.md compares them [default: ownership]"),
        Arg::new("nodes")
            .long("nodes")
            .value_name("N")
            .value_parser(value_parser!(u16).range(1..=DEV_NODES_MAX))
            .help("Number of nodes; new nodes join the cluster in the data directory [default: 3]"),
        Arg::new("port")
            .long("port")
            .value_name("FIRST")
            .value_parser(value_parser!(u16).range(1..=DEV_PORT_MAX))
            .help("MQTT port of the first node; the others are consecutive. Peer ports are 100 higher [default: 1883]"),
        Arg::new("data")
            .long("data")
            .value_name("DIR")
            .value_parser(value_parser!(PathBuf))
            .help("The data directory for all nodes; kept between runs [default: ./quorate-dev]"),
        flag("no-restart", "Do not restart nodes that exit"),
        crate::config::replica_count::option(),
    ]
}

fn serve_args() -> [Arg; 4] {
    let path = value_parser!(PathBuf);
    [
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(path.clone())
            .help("The configuration file"),
        Arg::new("listen")
            .long("listen")
            .value_name("ADDR:PORT")
            .action(ArgAction::Append)
            .value_parser(value_parser!(Address))
            .help("Listen on this address instead of the configured ones; can be repeated"),
        Arg::new("data")
            .long("data")
            .value_name("DIR")
            .value_parser(path)
            .help("Use this data directory instead of the configured one"),
        flag(
            "until-stdin-ends",
            "Stop at EOF on standard input, so that this process does not outlive its parent",
        ),
    ]
}

fn members_command() -> Command {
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
        .about("Show the cluster members and their shards; add, drain, remove or replace a member")
        .arg(
            Arg::new("config")
                .long("config")
                .value_name("FILE")
                .global(true)
                .value_parser(value_parser!(PathBuf))
                .help("Any member's configuration file; supplies the addresses and the secret"),
        )
        .arg(flag("wait", "Wait until rebalancing has finished").global(true))
        .subcommand(
            change("join", "Add a node that was started with `cluster.joins = true`")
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
        .subcommand(change("serve", "Return a drained member to service").arg(node("NODE", "The member")))
        .subcommand(
            change("leave", "Remove a member after moving its data and clients away; its ID is never reused")
                .arg(node("NODE", "The member")),
        )
        .subcommand(
            change("replace", "Replace a member with a new node, for example after a disk failure")
                .arg(node("OLD", "The member to replace"))
                .arg(node("NEW", "The new node's ID, never used by any member before"))
                .arg(address()),
        )
        .subcommand(
            change("replicas", "Change the number of replicas per shard; 5 tolerate two node failures")
                .arg(crate::config::replica_count::argument().required(true).help("The new replica count")),
        )
}

fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

fn request(matches: &ArgMatches) -> Request {
    match matches.subcommand() {
        Some(("passwd", matches)) => Request::Passwd(passwd(matches)),
        Some(("members", matches)) => Request::Members(members(matches)),
        Some(("config", matches)) => Request::Config { markdown: matches.get_flag("markdown") },
        Some(("dev", matches)) => Request::Dev(dev(matches)),
        Some((_, matches)) => Request::Serve(serve(matches)),
        None => Request::Dev(DevArgs::default()),
    }
}

fn members(matches: &ArgMatches) -> MembersArgs {
    // Global options appear in the subcommand's matches, regardless of their position on the
    // command line.
    let (change, options) = match matches.subcommand() {
        Some((name, matches)) => (Some(change(name, matches)), matches),
        None => (None, matches),
    };
    let config = options.get_one::<PathBuf>("config").cloned();
    MembersArgs { config, change, wait: options.get_flag("wait") }
}

fn change(name: &str, matches: &ArgMatches) -> Change {
    let node = |name: &str| NodeId(*matches.get_one::<u32>(name).expect("clap requires it"));
    let address = || matches.get_one::<Address>("ADDR").expect("clap requires it").to_string();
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
        "replicas" => Change::Replicas(*matches.get_one::<u8>("replicas").expect("clap requires it")),
        _ => Change::Replace { old: node("OLD"), new: node("NEW"), address: address() },
    }
}

fn dev(matches: &ArgMatches) -> DevArgs {
    let default = DevArgs::default();
    let architecture = matches.get_one::<String>("architecture").and_then(|wanted| {
        ArchitectureOption::ALL
            .into_iter()
            .find(|(name, _)| name == wanted)
            .map(|(_, architecture)| architecture)
    });
    let architecture = architecture.unwrap_or_default();
    let nodes = if architecture == ArchitectureOption::Centralized { 1 } else { default.nodes };
    DevArgs {
        architecture,
        nodes: matches.get_one::<u16>("nodes").copied().unwrap_or(nodes),
        port: matches.get_one::<u16>("port").copied().unwrap_or(default.port),
        data: matches.get_one::<PathBuf>("data").cloned().unwrap_or(default.data),
        restart: !matches.get_flag("no-restart"),
    }
}

fn serve(matches: &ArgMatches) -> ServeArgs {
    let listen = || matches.get_many::<Address>("listen").into_iter().flatten();
    ServeArgs {
        config: matches.get_one::<PathBuf>("config").cloned(),
        listen: listen().filter_map(Address::number).collect(),
        listen_names: listen().filter(|address| address.number().is_none()).cloned().collect(),
        data: matches.get_one::<PathBuf>("data").cloned(),
        until_stdin_ends: matches.get_flag("until-stdin-ends"),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Change, DevArgs, Member, MembersArgs, NodeId, PasswdArgs, PathBuf, Request, ServeArgs, Weight,
        command, request,
    };

    fn parse(line: &str) -> Request {
        request(&command().try_get_matches_from(line.split(' ')).expect("a valid line"))
    }

    #[test]
    fn the_command_line_is_well_defined() {
        command().debug_assert();
    }

    #[test]
    fn no_subcommand_means_dev_and_serve_has_defaults() {
        assert_eq!(parse("quorate"), Request::Dev(DevArgs::default()));
        assert_eq!(parse("quorate dev"), Request::Dev(DevArgs::default()));
        assert_eq!(parse("quorate serve"), Request::Serve(ServeArgs::default()));
    }

    #[test]
    fn dev_takes_its_options() {
        let expected =
            DevArgs { nodes: 5, port: 2000, data: PathBuf::from("d"), restart: false, ..DevArgs::default() };
        assert_eq!(parse("quorate dev --nodes 5 --port 2000 --data d --no-restart"), Request::Dev(expected));
        for wrong in ["--nodes 0", "--nodes 17", "--port 0", "--port 65001"] {
            let line = format!("quorate dev {wrong}");
            assert!(command().try_get_matches_from(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn serve_takes_its_options() {
        let expected = Request::Serve(ServeArgs {
            config: Some(PathBuf::from("q.toml")),
            listen: vec!["127.0.0.1:1".parse().expect("v4"), "[::1]:2".parse().expect("v6")],
            listen_names: vec!["localhost:3".parse().expect("a name")],
            data: Some(PathBuf::from("d")),
            until_stdin_ends: true,
        });
        let line = "quorate serve --config q.toml --listen 127.0.0.1:1 --listen localhost:3 --listen [::1]:2 --data d --until-stdin-ends";
        assert_eq!(parse(line), expected);
    }

    #[test]
    fn members_accepts_options_before_and_after_the_subcommand() {
        let args = |change| Request::Members(MembersArgs { config: Some("q".into()), change, wait: false });
        assert_eq!(parse("quorate members --config q"), args(None));
        for (line, change) in [
            ("drain 2", Change::Drain(NodeId(2))),
            ("serve 2", Change::Serve(NodeId(2))),
            ("leave 2", Change::Leave(NodeId(2))),
            ("join 4 [::1]:7", Change::Join { node: NodeId(4), member: Member::plain(NodeId(4), "[::1]:7") }),
            ("join 4 b.lab:7", Change::Join { node: NodeId(4), member: Member::plain(NodeId(4), "b.lab:7") }),
        ] {
            assert_eq!(parse(&format!("quorate members --config q {line}")), args(Some(change.clone())));
            assert_eq!(parse(&format!("quorate members {line} --config q")), args(Some(change)));
        }
        let member =
            Member { weight: Weight(2), domain: "d".to_owned(), ..Member::plain(NodeId(4), "1.2.3.4:5") };
        let join = Change::Join { node: NodeId(4), member };
        assert_eq!(
            parse("quorate members join 4 1.2.3.4:5 --wait --weight 2 --domain d"),
            Request::Members(MembersArgs { config: None, change: Some(join), wait: true })
        );
        let replace = Change::Replace { old: NodeId(1), new: NodeId(9), address: "1.2.3.4:5".to_owned() };
        assert_eq!(parse("quorate members replace 1 9 1.2.3.4:5 --config q"), args(Some(replace)));
        for wrong in ["drain 0", "drain", "join 4", "join 4 here", "join 4 1.2.3.4:5 --weight 0", "move 1"] {
            let line = format!("quorate members {wrong}");
            assert!(command().try_get_matches_from(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn passwd_takes_a_file_and_a_user() {
        let expected =
            PasswdArgs { file: PathBuf::from("f"), user: "u".to_owned(), stdin: false, delete: true };
        assert_eq!(parse("quorate passwd f u --delete"), Request::Passwd(expected));
        assert!(
            command().try_get_matches_from(["quorate", "passwd", "f", "u", "--delete", "--stdin"]).is_err()
        );
    }
}
