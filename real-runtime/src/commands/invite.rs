//! `quorate invite`: prints a token with which a new host can join the cluster.

use crate::commands::invitation::token::{InvitationToken, now_s};
use crate::commands::node_selector::{self, ConnectionOptions};
use crate::commands::operator_client::check_dynamic_membership;
use crate::commands::output::print_line;
use crate::commands::prepare::{DEFAULT_PORTS, Ports};
use crate::commands::{members, saved_connection};
use clap::{Args, value_parser};
use quorate_common::address::{Address, Host};
use quorate_common::config::{Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::secret::Secret;
use quorate_common::text_file;
use quorate_node::certs::{self, CertsArgs};
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum validity of an invitation token: one week.
const INVITATION_HOURS_MAX: i64 = 168;
const FILE_BYTES_MAX: u64 = 1 << 20;

const AFTER_HELP: &str = "\
    With DIR and no connection option, the token lists the founders, and no node is contacted.\n\n\
    Example:\n  quorate invite 192.168.1.8 --connection lab/connection.toml";

/// Print a token for a new host to join a cluster created by `quorate prepare`
#[derive(Args)]
#[command(override_usage = "quorate invite [OPTIONS] [DIR] <ADDRESS>", after_help = AFTER_HELP)]
pub(crate) struct InviteOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// The directory created by `quorate prepare`, with the CA key [default: that of the connection]
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
    /// The IP address or name of the new host
    #[arg(value_name = "ADDRESS")]
    host: Option<Host>,
    /// Token validity in hours [default: 1]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=INVITATION_HOURS_MAX))]
    hours: Option<u16>,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &InviteOptions) -> Result<(), Failure> {
    let connection = &options.connection;
    let hours = options.hours.unwrap_or(1);
    let first = options.folder.as_ref();
    if let (Some(folder), Some(host)) = (first, options.host.as_ref()) {
        let connection = node_selector::has_options(connection).then_some(connection);
        return print_line(&token(folder, host, hours, connection)?);
    }
    // A single argument is the address. Clap's `allow_missing_positional` rejects `DIR --hours 2 ADDRESS`.
    let host =
        first.filter(|first| !first.join("certs").is_dir()).and_then(|first| first.to_str()?.parse().ok());
    let host: Host = host.ok_or_else(|| {
        Failure::usage(
            "specify the IP address or name of the new host, as in `quorate invite lab 192.168.1.8`",
        )
    })?;
    let folder = match (&connection.config, node_selector::connection_file(connection)) {
        (Some(config), _) => saved_connection::directory(&saved_connection::directory(config)),
        (None, Some(connection)) => saved_connection::directory(&connection),
        (None, None) => {
            return Err(Failure::usage(
                "an invitation needs the CA key; specify the directory of `quorate prepare` before the \
                 address, or its connection.toml with --connection",
            ));
        }
    };
    print_line(&token(&folder, &host, hours, Some(connection))?)
}

/// Issues a certificate for the new host, adds the host to the connection file in `folder`, and returns a token
/// that is valid for `hours`. With `connection` options, it lists the current members instead of the founders.
pub(super) fn token(
    folder: &Path,
    new_host: &Host,
    hours: u16,
    connection: Option<&ConnectionOptions>,
) -> Result<String, Failure> {
    let host = new_host.to_string();
    let certs = folder.join("certs");
    check_ca_key(folder)?;
    let member_dir = first_member_dir(folder)?;
    let source =
        ConfigSource::read(&member_dir.join("quorate.toml"))?.without_resolving_paths().for_admin_command();
    let config = source.checked()?;
    let Some(cluster) = &config.cluster else {
        return Err(Failure::usage(format!(
            "{} contains a standalone node, which no host can join; create a cluster with `quorate prepare`",
            folder.display()
        )));
    };
    check_dynamic_membership(cluster)?;
    let Some(secret) = cluster.secret_file.as_ref().filter(|_| cluster.ca.is_some()) else {
        return Err(Failure::usage(format!(
            "{} does not configure a cluster that can be joined over TLS; set `cluster.ca` and \
             `cluster.secret_file`",
            member_dir.join("quorate.toml").display()
        )));
    };
    // Do not search the working directory, which may hold the secret of another cluster.
    let secret = Secret::read(&member_dir.join(secret))?;
    let members = match connection {
        Some(connection) => members::current_addresses(connection)?,
        None => cluster.member_addresses().into_iter().map(|(node, address)| (node.0, address)).collect(),
    };
    let name = certificate_name(new_host);
    let names = vec![format!("{name},{}", host.trim_end_matches('.'))];
    certs::issue(&CertsArgs::new(&certs, names), &|_| Ok(()))?;
    let read = |file: &str| {
        let path = certs.join(file);
        text_file::read(&path, FILE_BYTES_MAX)
            .map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))
    };
    let expires_at_s = now_s() + 3_600 * u64::from(hours);
    let token = InvitationToken {
        expires_at_s,
        key: secret.invitation(expires_at_s).bytes().to_vec(),
        cluster: cluster.name.clone(),
        shards: cluster.effective_shards(),
        replicas: cluster.replicas,
        members,
        ports: ports(&config),
        host,
        ca_certificate: read("ca.crt")?,
        certificate: read(&format!("{name}.crt"))?,
        certificate_key: read(&format!("{name}.key"))?,
    };
    saved_connection::add_node(folder, &new_host.at(token.ports.monitoring))?;
    Ok(token.encode())
}

pub(super) fn certificate_name(host: &Host) -> String {
    format!("node-{}", host.to_string().replace(':', "-"))
}

fn check_ca_key(folder: &Path) -> Result<(), Failure> {
    if !folder.join("certs/ca.key").is_file() {
        return Err(Failure::run(format!(
            "{} has no CA key (certs/ca.key) to sign the new host's certificate; specify the directory \
             that `quorate prepare` created",
            folder.display()
        )));
    }
    Ok(())
}

/// The ports of an existing member, which the new member will use too.
pub(super) fn ports(config: &Config) -> Ports {
    let clients = config.tls.as_ref().and_then(|tls| tls.listen.first());
    let monitoring = config.monitoring.as_ref().and_then(|monitoring| monitoring.listen.first());
    Ports {
        clients: clients.map_or(DEFAULT_PORTS.clients, Address::port),
        members: config.cluster.as_ref().map_or(DEFAULT_PORTS.members, |cluster| cluster.listen.port()),
        monitoring: monitoring.map_or(DEFAULT_PORTS.monitoring, Address::port),
    }
}

/// The first member directory from `quorate prepare` that still exists in `folder`.
fn first_member_dir(folder: &Path) -> Result<PathBuf, Failure> {
    let entries = fs::read_dir(folder)
        .map_err(|error| Failure::run(format!("cannot read the directory {}: {error}", folder.display())))?;
    let members =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.join("quorate.toml").is_file());
    members.min().ok_or_else(|| {
        Failure::run(format!(
            "{} has no node directory, such as node-1; specify the directory that `quorate prepare` \
             created",
            folder.display()
        ))
    })
}
