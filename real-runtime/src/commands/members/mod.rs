//! `quorate members`: lists the members of a cluster and their replicas, and changes the
//! membership.

mod args;
mod health;
pub(super) mod last_copy;
pub(super) mod rejoined;
mod safe_to_stop;
mod table;

pub(super) use args::MembersOptions;

use crate::commands::admin::render::print_result;
use crate::commands::blocking::with_runtime;
use crate::commands::node_selector::{self, ConnectionOptions, check_is_no_connection_file};
use crate::commands::operator_client::{client_from_file, explain_expiry};
use crate::commands::output::print_line;
use args::MembersCommand;
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, MemberChange, MemberChangeError, MemberState};
use health::HealthReport;
use quorate_admin::admin_api::member_relay::HttpRelay;
use quorate_admin::admin_client::{OperatorClient, progress};
use quorate_common::address::Address;
use quorate_common::admin_types::v1::{ErrorBody, Role};
use quorate_common::config::replica_count;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_node::transport::SecureNet;
use quorate_node::transport::{Net, TokioNet};
use std::collections::BTreeMap;
use std::rc::Rc;
use table::{MemberListing, table, wide_table};
use tokio::task::LocalSet;

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &MembersOptions) -> Result<(), Failure> {
    if let Some(MembersCommand::SafeToStop(check)) = &options.action {
        return safe_to_stop::execute(&options.admin, check, options.wait);
    }
    let connection = &options.admin.connection;
    let outcome =
        block_on(async { operate(connect(connection, options.change().is_some()).await?, options).await });
    let Err(failure) = outcome else { return Ok(()) };
    // Only the cluster port needs the member's certificate, and no usage error is due to it.
    let config = node_selector::config_alone(connection).filter(|_| failure.status() == 1);
    let failure = config.and_then(|path| explain_expiry(path, &failure)).unwrap_or(failure);
    if options.admin.format.json {
        print_result(options.admin.format, &ErrorBody { error: failure.to_string() }, |_| String::new())?;
    }
    Err(failure)
}

/// Creates the client that the connection options select. With only `--config`, it dials the cluster port,
/// which needs no HTTP listener.
async fn connect(
    connection: &ConnectionOptions,
    is_change: bool,
) -> Result<OperatorClient<SecureNet<TokioNet>>, Failure> {
    let connection = &node_selector::with_default_file(connection)?;
    if let Some(path) = node_selector::config_alone(connection) {
        check_is_no_connection_file(path)?;
        return client_from_file(path);
    }
    let nodes =
        if node_selector::has_options(connection) || node_selector::connection_file(connection).is_some() {
            node_selector::find(connection, Role::Admin)?
        } else {
            // Without a token, a listener accepts no change.
            let listener = || if is_change { None } else { node_selector::local_listener() };
            node_selector::local_socket().or_else(listener).ok_or_else(no_cluster)?
        };
    let relay = HttpRelay::new(nodes);
    Ok(OperatorClient::relayed(relay.members().await?, Rc::new(relay)))
}

fn no_cluster() -> Failure {
    Failure::usage(
        "no cluster is specified; pass --connection FILE, or pass the configuration file of any member with \
         --config FILE",
    )
}

/// The members of the selected cluster that are not leaving, with their addresses.
pub(super) fn current_addresses(connection: &ConnectionOptions) -> Result<Vec<(u32, Address)>, Failure> {
    block_on(async {
        let mut client = connect(connection, false).await?;
        let metadata = client.metadata().await?;
        let configured = client.configured(&metadata);
        Ok(member_addresses(&metadata, &configured).map(|(node, address)| (node.0, address)).collect())
    })
}

fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    with_runtime(|runtime| LocalSet::new().block_on(runtime, future))
}

async fn operate<N: Net + Clone + 'static>(
    mut client: OperatorClient<N>,
    options: &MembersOptions,
) -> Result<(), Failure> {
    let change = options.change();
    let is_json = options.admin.format.json;
    let print_text = |line: &str| if is_json { Ok(()) } else { print_line(line) };
    if change.is_some() {
        client.wait_for_restarts();
    }
    let before = client.metadata().await?;
    let mut version = before.version();
    if let Some(change) = &change {
        let change = &rejoined::resolve(change.clone(), &before)?;
        check_address_is_free(change, &before, &client.configured(&before))?;
        check_new_address(change, &before, &client.configured(&before))?;
        options.last_copy().check(&client, &before, change).await?;
        if let Some((confirmation, action)) = options.confirmation().zip(destruction(change, &before)) {
            confirmation.ask_in_terminal(&action)?;
        }
        if let MemberChange::Leave(old)
        | MemberChange::Replace { old, .. }
        | MemberChange::Address { node: old, .. } = change
        {
            // Send no requests to the affected node, which may be the last to learn of the change.
            client.avoid(*old);
        }
        version = client.decide(change, print_text).await?;
        print_text(&describe_change(change))?;
    }
    if is_json {
        let current = match options.wait {
            true => client.settled(version, print_text).await?,
            false => client.directory_since(version).await?,
        };
        let report = HealthReport::collect(&client, &current).await;
        return print_result(options.admin.format, &MemberListing::new(&current, &report), |_| String::new());
    }
    if options.wait {
        let after = client.settled(version, print_line).await?;
        let (moved, replicas) = (after.moved_since(&before), after.replicas());
        return print_line(&format!(
            "everything is where it should be: {moved} of {replicas} replicas have moved"
        ));
    }
    let current = client.directory_since(version).await?;
    if change.is_some() {
        return print_line(&progress(&current));
    }
    let report = HealthReport::collect(&client, &current).await;
    let is_wide = options.wide;
    print_line(&if is_wide { wide_table(&current, &report) } else { table(&current, &report) })?;
    report.tolerance().iter().try_for_each(|line| print_line(line))?;
    let faults = report.faults();
    faults.iter().try_for_each(|line| print_line(line))?;
    if faults.is_empty() && !is_wide || !current.is_at_rest() {
        print_line(&progress(&current))?;
    }
    // Scripts rely on the lines of standard output and on their positions.
    report.warnings().for_each(|line| write_stderr(&format!("{line}\n")));
    Ok(())
}

/// The copies of data that `change` destroys, as a phrase for the confirmation. `None` if it destroys none.
fn destruction(change: &MemberChange, metadata: &ClusterMetadata) -> Option<String> {
    let current = metadata.assignments().values().map(|assignment| assignment.replicas.len()).max()?;
    match change {
        MemberChange::Leave(node) if metadata.members().contains_key(node) => {
            Some(format!("remove node {node} and its replicas for good"))
        }
        MemberChange::Replicas(count) if usize::from(*count) < current => Some(format!(
            "keep only {count} of the {current} copies of every message; then {}",
            replica_count::fault_tolerance(usize::from(*count))
        )),
        _ => None,
    }
}

/// The members that are not leaving, with their peer addresses. An address in `configured` takes precedence,
/// because `metadata` still lists a founding member's original address after that member has moved.
pub(super) fn member_addresses(
    metadata: &ClusterMetadata,
    configured: &BTreeMap<NodeId, Address>,
) -> impl Iterator<Item = (NodeId, Address)> {
    let staying = metadata.members().iter().filter(|(_, member)| member.standing != MemberState::Leaving);
    staying.filter_map(move |(node, member)| {
        Some((*node, configured.get(node).cloned().or_else(|| member.address.parse().ok())?))
    })
}

/// The members among [`member_addresses`] that are at `address`.
pub(super) fn members_at(
    address: &Address,
    metadata: &ClusterMetadata,
    configured: &BTreeMap<NodeId, Address>,
) -> impl Iterator<Item = NodeId> {
    member_addresses(metadata, configured).filter(move |(_, other)| other == address).map(|(node, _)| node)
}

/// Refuses to add a member at the address of another one. The new member could never start, and
/// would reduce the fault tolerance of its shards.
fn check_address_is_free(
    change: &MemberChange,
    metadata: &ClusterMetadata,
    configured: &BTreeMap<NodeId, Address>,
) -> Result<(), Failure> {
    let (new, address, replaced) = match change {
        MemberChange::Join { node, member } => (node, &member.address, None),
        MemberChange::Replace { old, new, address } => (new, address, Some(*old)),
        MemberChange::Drain(_)
        | MemberChange::Serve(_)
        | MemberChange::Leave(_)
        | MemberChange::Replicas(_)
        | MemberChange::Address { .. } => return Ok(()),
    };
    // Skip this check for an invalid address or a node ID that has been used before, because the
    // cluster itself rejects those changes.
    let is_new = !metadata.members().contains_key(new) && !metadata.is_former(*new);
    let Some(address) = address.parse::<Address>().ok().filter(|_| is_new) else { return Ok(()) };
    match members_at(&address, metadata, configured).find(|other| Some(*other) != replaced) {
        None => Ok(()),
        Some(other) => Err(Failure::run(format!(
            "node {other} is already a member at {address}; give node {new} another address, or if the data of node {other} is lost, \
             run `quorate members replace {other} {new} {address}`"
        ))),
    }
}

/// Refuses an address change that would not take effect, or would make the member unreachable.
fn check_new_address(
    change: &MemberChange,
    metadata: &ClusterMetadata,
    configured: &BTreeMap<NodeId, Address>,
) -> Result<(), Failure> {
    let MemberChange::Address { node, address } = change else { return Ok(()) };
    // The cluster itself rejects an unknown member or a malformed address.
    let (Some(member), Ok(address)) = (metadata.members().get(node), address.parse::<Address>()) else {
        return Ok(());
    };
    if address.port() == 0 || address.socket_addr().is_some_and(|number| number.ip().is_unspecified()) {
        return Err(Failure::usage(format!(
            "node {node} cannot be reached at {address}; specify the address and port at which other members \
             connect to it"
        )));
    }
    if let Some(other) = members_at(&address, metadata, configured).find(|other| other != node) {
        return Err(Failure::run(MemberChangeError::AddressTaken(other).to_string()));
    }
    let recorded = member.address.parse::<Address>().ok();
    match configured.get(node).filter(|listed| **listed != address && Some(*listed) != recorded.as_ref()) {
        None => Ok(()),
        Some(listed) => Err(Failure::run(format!(
            "`cluster.members` lists node {node} at {listed}, which would override the new address; record it \
             with `quorate members address {node} {listed}`, then repeat this command"
        ))),
    }
}

/// Describes a committed membership change.
fn describe_change(change: &MemberChange) -> String {
    match change {
        MemberChange::Join { node, .. } => format!("node {node} joins"),
        MemberChange::Drain(node) => format!("node {node} is drained"),
        MemberChange::Serve(node) => format!("node {node} serves"),
        MemberChange::Leave(node) => format!("node {node} leaves"),
        MemberChange::Replace { old, new, .. } => format!("node {new} takes the place of node {old}"),
        MemberChange::Address { node, address } => format!("node {node} has the address {address}"),
        MemberChange::Replicas(count) => format!(
            "the replica count is {count}; once all replicas are in place, {}",
            replica_count::fault_tolerance(usize::from(*count))
        ),
    }
}
