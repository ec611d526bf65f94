//! `quorate join`: creates the directory of a new member, adds the member to the cluster, and runs
//! it.

mod current_members;
mod in_place;

use crate::commands::blocking::with_runtime;
use crate::commands::invitation::token::{InvitationToken, now_s};
use crate::commands::members::last_copy::LoseArchiveFlag;
use crate::commands::members::{members_at, rejoined};
use crate::commands::operator_client::client_from_config;
use crate::commands::output::print_line;
use crate::commands::prepare::{
    ADMIN_TOKEN_FILE, MONITORING_TOKEN_FILE, admin_section, monitoring_section, node_config_text,
};
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, Member, MemberChange};
use clap::{Args, value_parser};
use quorate_admin::admin_client::request_from_any_node;
use quorate_common::address::{Address, Host};
use quorate_common::config::{Config, ConfigSource, configured_id};
use quorate_common::error::Failure;
use quorate_common::secret::Secret;
use quorate_common::text_file;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, JoinBundle};
use quorate_node::peer::handshake::{INVITED, Identity};
use quorate_node::transport::SecureNet;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{Net as _, TokioNet};
use quorate_server::inheritance::error::BundleError;
use quorate_server::inheritance::settings::InheritedSettings;
use quorate_server::serve;
use quorate_server::serve::ServeArgs;
use std::env;
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;
use toml::Table;

const CONFIG_FILE: &str = "quorate.toml";
/// The name of the configuration file until the cluster has committed this node's join. An
/// interrupted `quorate join` is retried with the node ID in this file, because the cluster may
/// have added that ID already and would otherwise wait for the member forever.
const PENDING_CONFIG_FILE: &str = "quorate.toml.asked";
/// Maximum size of a token, which holds three files of up to 1 MiB in Base64.
const TOKEN_BYTES_MAX: u64 = 8 << 20;

/// Join a cluster with a token from `quorate invite`, and serve MQTT
#[derive(Args)]
pub(crate) struct JoinOptions {
    /// The token; `-` reads it from standard input, which hides it from other users
    #[arg(required_unless_present = "config")]
    token: Option<String>,
    /// The directory for the new node
    #[arg(long, value_name = "DIR", default_value = "quorate-node")]
    folder: PathBuf,
    /// Replace this member, for example after a disk failure
    #[arg(long, value_name = "NODE", value_parser = value_parser!(u32).range(1..))]
    replace: Option<u32>,
    /// A member's host, if no member runs at a founder's address
    #[arg(long, value_name = "HOST", conflicts_with = "config")]
    via: Option<Host>,
    /// Instead of a token: the replaced member's configuration, which gets a new node ID
    #[arg(long, value_name = "FILE", requires = "replace", conflicts_with_all = ["token", "folder"])]
    config: Option<PathBuf>,
    /// Exit after joining, so that a service manager starts the node
    #[arg(long)]
    no_serve: bool,
    #[command(flatten)]
    last_copy: LoseArchiveFlag,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &JoinOptions) -> Result<(), Failure> {
    if let Some(path) = options.config.as_ref() {
        let old = NodeId(options.replace.expect("--config requires --replace"));
        with_runtime(|runtime| in_place::replace(runtime, old, path))?;
        return match options.no_serve {
            true => Ok(()),
            false => serve::run(&ServeArgs { config: Some(path.clone()), ..ServeArgs::default() }),
        };
    }
    let token = options.token.as_deref().expect("a token is required without --config");
    let node = redeem_token(
        options.replace.map(|old| (NodeId(old), options.last_copy)),
        options.via.as_ref(),
        token,
        &options.folder,
    )?;
    if !options.no_serve {
        return serve_joined(node, &options.folder);
    }
    let folder = options.folder.display();
    print_line(&format!(
        "node {node} joins, and the cluster waits for it; run `sudo quorate install {folder}`, or run `quorate \
         serve --config {CONFIG_FILE}` in {folder}"
    ))
}

/// Creates and enters the node's directory, and adds the node to the cluster. The new member replaces the
/// member `old`, and first contacts the host `via`, if given.
fn redeem_token(
    old: Option<(NodeId, LoseArchiveFlag)>,
    via: Option<&Host>,
    token: &str,
    folder: &Path,
) -> Result<NodeId, Failure> {
    let text = match token {
        "-" => text_file::read_stream(io::stdin(), TOKEN_BYTES_MAX)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .map_err(|error| Failure::run(format!("cannot read the token from standard input: {error}")))?,
        token => token.to_owned(),
    };
    let decoded = InvitationToken::decode(&text).and_then(|token| Some((token.host()?, token)));
    let Some((host, token)) = decoded else {
        return Err(Failure::usage(
            "the token is incomplete or malformed; copy the whole line that `quorate invite` printed",
        ));
    };
    if token.expires_at_s < now_s() {
        return Err(Failure::run(
            "the token has expired; create a new token with `quorate invite`, and check this host's clock",
        ));
    }
    enter_directory(folder)?;
    for (file, text) in [
        ("ca.crt", &token.ca_certificate),
        ("node.crt", &token.certificate),
        ("node.key", &token.certificate_key),
    ] {
        write(file, text)?;
    }
    with_runtime(|runtime| join_cluster(runtime, &token, &host, old, via))
}

/// Runs the new member in the working directory, which the user knows as `folder`.
fn serve_joined(node: NodeId, folder: &Path) -> Result<(), Failure> {
    let folder = folder.display();
    print_line(&format!(
        "node {node} joins; to restart it later, run `quorate serve --config {CONFIG_FILE}` in {folder}"
    ))?;
    serve::run(&ServeArgs { config: Some(PathBuf::from(CONFIG_FILE)), ..ServeArgs::default() })
}

/// Creates `folder` and makes it the working directory, because the paths in the member's
/// configuration are relative to it.
fn enter_directory(folder: &Path) -> Result<(), Failure> {
    let shown = folder.display();
    if folder.join(CONFIG_FILE).exists() {
        return Err(Failure::run(format!(
            "{shown} already contains a node; start it there with `quorate serve --config \
             {CONFIG_FILE}`, or choose another directory with --folder"
        )));
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .and_then(|()| env::set_current_dir(folder))
        .map_err(|error| {
            Failure::run(format!("cannot use the directory {shown}: {error}; choose another with --folder"))
        })
}

fn write(file: &str, text: &str) -> Result<(), Failure> {
    text_file::replace(Path::new(file), text, 0o600)
        .map_err(|error| Failure::run(format!("cannot write {file}: {error}")))
}

/// Fetches the secrets and settings that are not in the token, adds the node to the cluster, and
/// writes its configuration. Returns its node ID.
fn join_cluster(
    runtime: &Runtime,
    token: &InvitationToken,
    host: &Host,
    replaced: Option<(NodeId, LoseArchiveFlag)>,
    via: Option<&Host>,
) -> Result<NodeId, Failure> {
    let (old, last_copy) = replaced.unzip();
    let tasks = LocalSet::new();
    // The real node ID is not known yet, but the configuration needs one. This placeholder is never
    // sent to a member.
    let provisional = token.members.iter().map(|(node, _)| *node).max().unwrap_or(0).saturating_add(1);
    let config = checked(template(token, host, provisional, ""))?;
    let founders = token.members.iter().map(|(_, address)| address.clone());
    let contacts: Vec<Address> =
        via.map(|via| via.at(token.ports.members)).into_iter().chain(founders).collect();
    let (bundle, settings) = tasks.block_on(runtime, fetch_bundle(token, &contacts, &config))?;
    let config = checked(write_files(token, host, provisional, &bundle, &settings)?)?;
    let members = tasks.block_on(runtime, current_members::fetch(token, &contacts, &config))?;
    let provisional = members.iter().map(|(node, _)| node.saturating_add(1)).fold(provisional, u32::max);
    let token = &InvitationToken { members, ..token.clone() };
    let configure = |node: u32| write_files(token, host, node, &bundle, &settings);
    let mut client = client_from_config(&checked(configure(provisional)?)?, Path::new(CONFIG_FILE))?;
    let metadata = tasks.block_on(runtime, client.metadata())?;
    tasks.block_on(runtime, client.check_joinable())?;
    let address = host.at(token.ports.members);
    let node =
        choose_node_id(&address.to_string(), pending_node_id(Path::new(PENDING_CONFIG_FILE)), &metadata);
    let change = match old {
        Some(old) => MemberChange::Replace { old, new: node, address: address.to_string() },
        None => MemberChange::Join { node, member: Member::plain(node, address.to_string()) },
    };
    let change = rejoined::resolve(change, &metadata)?;
    let listed = quorate_node::peer::address_overrides(&token.member_addresses(), &metadata);
    let mut others = members_at(&address, &metadata, &listed).filter(|other| *other != node);
    if let Some(other) = others.find(|other| Some(*other) != old) {
        return Err(Failure::run(format!(
            "node {other} is already a member at {address}; start it in its directory with `quorate serve \
             --config {CONFIG_FILE}`, or, if its data is lost, join with --replace {other}"
        )));
    }
    let text = configure(node.0)?;
    // Check that the node can start before adding it. A member that never starts would reduce the
    // fault tolerance of every shard assigned to it.
    let config = ConfigSource::from_text(Path::new(CONFIG_FILE), text.clone()).checked()?;
    if serve::dry_run(&config)?.lacks_address {
        return Err(Failure::run(format!(
            "the token is for {host}, which is not an address of this host; use the token on that host, \
             or create a new token with `quorate invite`"
        )));
    }
    tasks.block_on(runtime, last_copy.unwrap_or_default().check(&client, &metadata, &change))?;
    write(PENDING_CONFIG_FILE, &text)?;
    old.into_iter().for_each(|old| client.avoid(old));
    tasks.block_on(runtime, client.decide(&change, |_| Ok(())))?;
    fs::rename(PENDING_CONFIG_FILE, CONFIG_FILE)
        .map_err(|error| Failure::run(format!("cannot write {CONFIG_FILE}: {error}")))?;
    for warning in settings.listeners.iter().flat_map(|listeners| listeners.warnings(host)) {
        // Ignore write errors: the node can serve without this warning.
        let _ = writeln!(io::stderr(), "warning: {warning} in {CONFIG_FILE}, and restart this node");
    }
    Ok(node)
}

/// Writes the files that the configuration of `node` refers to, and returns the configuration text.
fn write_files(
    token: &InvitationToken,
    host: &Host,
    node: u32,
    bundle: &JoinBundle,
    settings: &InheritedSettings,
) -> Result<String, Failure> {
    write("cluster-secret", &bundle.secret)?;
    let mut sections = String::new();
    if let Some(text) = &bundle.monitoring_token {
        write(MONITORING_TOKEN_FILE, text)?;
        sections = monitoring_section(host, token.ports.monitoring);
    }
    if let Some(text) = &settings.admin_token {
        write(ADMIN_TOKEN_FILE, text)?;
        sections += &admin_section();
    }
    let template = template(token, host, node, &sections);
    let mut config: Table = template.parse().expect("the template is valid TOML");
    match &bundle.passwords {
        Some(text) => write("passwords", text)?,
        None => drop(config.remove("password_file")),
    }
    let mut files = settings.apply(&mut config);
    if let Some(listeners) = &settings.listeners {
        listeners.apply(&mut config, host, &mut files);
    }
    settings.tables.apply(&mut config, &mut files)?;
    files.iter().try_for_each(|(file, text)| write(file, text))?;
    Ok(format!("# Node {node} of a cluster. `quorate config` prints every option.\n{config}"))
}

/// The node ID requested by an earlier attempt, which wrote the configuration `pending`.
fn pending_node_id(pending: &Path) -> Option<NodeId> {
    let config = ConfigSource::read(pending).and_then(|source| source.parse()).ok()?;
    config.cluster.map(|cluster| NodeId(cluster.node))
}

/// Reuses the node ID of an earlier attempt, unless another node has or had it. Otherwise picks the
/// next unused ID.
fn choose_node_id(address: &str, pending: Option<NodeId>, metadata: &ClusterMetadata) -> NodeId {
    let is_reusable = |node: &NodeId| {
        let member = metadata.members().get(node);
        !metadata.is_former(*node) && member.is_none_or(|member| member.address == address)
    };
    pending.filter(is_reusable).unwrap_or_else(|| next_node_id(metadata))
}

/// The configuration of a new member before inherited settings are applied.
fn template(token: &InvitationToken, host: &Host, node: u32, sections: &str) -> String {
    let mut text = node_config_text(host, token.ports, node, &token.cluster, sections);
    text += &format!("joins = true\nshards = {}\nreplicas = {}\nmembers = [\n", token.shards, token.replicas);
    // Omit this node's own address from the members to contact. The token lists that address if
    // this node replaces a member on the same host.
    let own = host.at(token.ports.members);
    for (node, address) in token.members.iter().filter(|(_, address)| *address != own) {
        text += &format!("    {{ node = {node}, address = \"{address}\" }},\n");
    }
    text + "]\n"
}

fn checked(text: String) -> Result<Config, Failure> {
    ConfigSource::from_text(Path::new(CONFIG_FILE), text).checked()
}

/// Fetches the cluster's secrets and settings from a member, authenticating with the token.
async fn fetch_bundle(
    token: &InvitationToken,
    contacts: &[Address],
    config: &Config,
) -> Result<(JoinBundle, InheritedSettings), Failure> {
    let net = SecureNet::new(TokioNet, TlsKeys::load(config)?);
    let secret = Secret::from_bytes(token.key.clone());
    let identity =
        Identity { cluster: token.cluster.clone(), node: INVITED, boot_epoch: token.expires_at_s, secret };
    let mut errors = Vec::new();
    for address in contacts {
        let resolved = match net.look_up(address).await {
            Ok(resolved) => resolved,
            Err(error) => {
                errors.push(format!("{address}: {error}"));
                continue;
            }
        };
        for socket_address in resolved {
            match request_from_any_node(&net, &identity, address, socket_address, &AdminRequest::JoinBundle)
                .await
            {
                Ok(AdminResponse::JoinBundle(bundle)) => match InheritedSettings::decode(&bundle.rules) {
                    Ok(settings) => return Ok((bundle, settings)),
                    Err(why @ BundleError::OutdatedMember) => return Err(Failure::run(why.to_string())),
                    Err(why) => errors.push(format!("{address}: {why}")),
                },
                Ok(_) => {
                    errors.push(format!("{address}: the member did not send a join bundle; see its log"));
                }
                Err(why) => errors.push(format!("{address}: {why}")),
            }
        }
    }
    Err(Failure::run(format!(
        "no member accepted the invitation ({}); fix the cause and try again, or name a member with --via",
        errors.join("; ")
    )))
}

/// A node ID that no current or former member has used.
fn next_node_id(metadata: &ClusterMetadata) -> NodeId {
    // The ID after that of a rejoined member is reserved for the next member's rejoin.
    let first_id = |(node, member): (&NodeId, &Member)| {
        let configured = configured_id(*node);
        let has_rejoined = member.seat == configured || metadata.is_former(configured);
        if has_rejoined { configured.0 } else { node.0 }
    };
    let highest = metadata.members().iter().map(first_id).max().unwrap_or(0);
    let is_free = |node: &NodeId| !metadata.is_former(*node) && !metadata.members().contains_key(node);
    let free = (highest.saturating_add(1)..).map(NodeId).find(is_free);
    free.expect("an unused node ID exists")
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, Member, NodeId, choose_node_id, members_at};
    use broker_core::membership::MemberState;

    #[test]
    fn interrupted_join_resumes_with_the_same_node_id() {
        let member = |node: u32| (NodeId(node), Member::plain(NodeId(node), format!("192.0.2.{node}:7001")));
        let metadata = ClusterMetadata::bootstrap(16, 3, (1..=4).map(member).collect());
        let node_id =
            |address: &str, pending: Option<u32>| choose_node_id(address, pending.map(NodeId), &metadata).0;
        assert_eq!(node_id("192.0.2.8:7001", None), 5);
        assert_eq!(node_id("192.0.2.4:7001", Some(4)), 4, "the earlier join was committed");
        assert_eq!(node_id("192.0.2.8:7001", Some(7)), 7, "the earlier join may still commit");
        assert_eq!(node_id("192.0.2.8:7001", Some(4)), 5, "another node has taken the ID");
        assert_eq!(node_id("192.0.2.4:7001", None), 5, "a node that lost its data needs a new ID");
    }

    #[test]
    fn an_address_is_taken_unless_its_member_leaves_or_has_moved() {
        let member = |node: u32| {
            let standing = if node == 4 { MemberState::Leaving } else { MemberState::Serving };
            (
                NodeId(node),
                Member { standing, ..Member::plain(NodeId(node), format!("Node-{node}.lab:7001")) },
            )
        };
        let metadata = ClusterMetadata::bootstrap(16, 3, (1..=4).map(member).collect());
        let address = |node: u32| format!("node-{node}.lab:7001").parse().expect("an address");
        let moved = [(NodeId(1), address(9))].into();
        let at = |node: u32| members_at(&address(node), &metadata, &moved).map(|node| node.0).next();
        assert_eq!([1, 2, 4, 5, 9].map(at), [None, Some(2), None, None, Some(1)]);
    }
}
