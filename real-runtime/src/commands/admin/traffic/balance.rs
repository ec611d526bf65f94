//! `quorate clients balance`: requests rounds of balancing until no move is left.

use crate::commands::admin::api::{AdminOptions, ApiClient};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::listing::counted;
use crate::commands::admin::render::{print_result, table};
use crate::commands::output::print_line;
use clap::Args;
use quorate_admin::admin_api::ROUND_INTERVAL;
use quorate_common::admin_types::v1::balancing::{BalanceReport, BalanceRequest, NodeBalance, PinReason};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::thread;

const PATH: &str = "/clients/balance";

/// Move clients gradually away from overloaded nodes
#[derive(Args)]
pub(super) struct BalanceOptions {
    /// Declare that all clients reconnect and can reach the other nodes
    #[arg(long)]
    all: bool,
    /// Declare the clients whose identifiers begin with TEXT
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Declare the clients at this IP address or network
    #[arg(long, value_name = "IP")]
    address: Vec<String>,
    /// Show the plan, and move no client
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

pub(super) fn execute(admin: &AdminOptions, options: &BalanceOptions) -> Result<(), Failure> {
    let prefixes = if options.all { vec![String::new()] } else { options.prefix.clone() };
    let mut request = BalanceRequest { dry_run: true, prefixes, addresses: options.address.clone() };
    let mut api = admin.connect()?;
    let mut report: BalanceReport = api.post(PATH, &request)?;
    if options.dry_run {
        return print_result(admin.format, &report, describe);
    }
    if !report.plan.is_empty() {
        options.confirmation.ask(&format!("move about {} to other nodes", planned(&report)))?;
        request.dry_run = false;
        report = run_rounds(&mut api, &request, !admin.format.json)?;
    }
    print_result(admin.format, &report, describe)?;
    match report.nodes.iter().flat_map(|node| &node.missing).next() {
        Some(client) => Err(Failure::run(format!(
            "the moved client \"{}\" has not reconnected; reconnect it, and do not declare it again",
            plain(client)
        ))),
        None if report.nodes.iter().all(|node| node.unready.is_some()) => {
            Err(Failure::run("no node is ready; check `quorate members`"))
        }
        None if !report.is_balanced => Err(Failure::run(
            "the clients are still uneven, but no more can be moved; see docs/guide/balancing.md",
        )),
        None => Ok(()),
    }
}

/// Returns the report of the last round, with the number of clients that all rounds have moved.
fn run_rounds(
    api: &mut ApiClient,
    request: &BalanceRequest,
    shows_progress: bool,
) -> Result<BalanceReport, Failure> {
    let mut moved = 0;
    loop {
        let report: BalanceReport = api.post(PATH, request)?;
        moved += report.moved;
        if report.plan.is_empty() && report.nodes.iter().all(|node| node.in_transit.is_empty()) {
            return Ok(BalanceReport { moved, ..report });
        }
        if shows_progress && report.moved > 0 {
            print_line(&format!("moved {}", counted(moved, "client")))?;
        }
        thread::sleep(ROUND_INTERVAL);
    }
}

fn planned(report: &BalanceReport) -> String {
    counted(report.plan.iter().map(|moves| moves.clients).sum(), "client")
}

fn describe(report: &BalanceReport) -> String {
    let rows = report.nodes.iter().map(|node| {
        let taken: u64 =
            report.plan.iter().filter(|moves| moves.to == node.node).map(|moves| moves.clients).sum();
        let given =
            report.plan.iter().filter(|moves| moves.from == node.node).map(|moves| moves.clients).sum();
        let planned = (node.clients + taken).saturating_sub(given);
        [
            node.node.to_string(),
            node.clients.to_string(),
            planned.to_string(),
            node.movable.to_string(),
            notes(node),
        ]
    });
    let is_undeclared = |node: &NodeBalance| node.pinned.contains_key(&PinReason::Undeclared);
    let summary = match report.plan[..] {
        [] if report.nodes.iter().all(|node| node.unready.is_some()) => "no node is ready",
        [] if report.is_balanced => "the ready nodes are balanced",
        [] if report.nodes.iter().any(is_undeclared) => {
            "no client can be moved; declare those that reach other nodes with --prefix, --address or --all"
        }
        [] => "no client can be moved",
        _ => &format!("would move {}", planned(report)),
    };
    table(["node", "clients", "planned", "movable", "notes"], rows) + summary
}

fn notes(node: &NodeBalance) -> String {
    let pinned = node.pinned.iter().map(|(reason, count)| match reason {
        PinReason::Undeclared => format!("{count} not declared"),
        PinReason::Session => format!("{count} would lose the session"),
        PinReason::Will => format!("{count} with a will"),
        PinReason::Qos0 => format!("{count} using QoS 0"),
        PinReason::Returned => format!("{count} came back"),
    });
    let unready = node.unready.iter().map(|why| format!("not ready: {why}"));
    let missing = (!node.missing.is_empty()).then(|| format!("{} missing", node.missing.len()));
    unready.chain(missing).chain(pinned).collect::<Vec<_>>().join(", ")
}
