//! `quorate clients balance`: requests rounds of balancing until no move is left.

use super::listing::{counted, option};
use crate::commands::admin::api::Api;
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{print_result, table};
use crate::commands::args::flag;
use crate::commands::output::print_line;
use clap::{ArgAction, ArgMatches, Command};
use quorate_admin::admin_api::ROUND_INTERVAL;
use quorate_common::admin_types::v1::balancing::{BalanceReport, BalanceRequest, NodeBalance, PinReason};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::thread;

const PATH: &str = "/clients/balance";

pub(super) fn command() -> Command {
    Command::new("balance").about("Move clients gradually away from overloaded nodes").args([
        flag("all", "Declare that all clients reconnect and can reach the other nodes"),
        option("prefix", "TEXT", "Declare the clients whose identifiers begin with TEXT")
            .action(ArgAction::Append),
        option("address", "IP", "Declare the clients at this IP address or network")
            .action(ArgAction::Append),
        flag("dry-run", "Show the plan, and move no client"),
        yes_arg(),
    ])
}

pub(super) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let values = |name| matches.get_many::<String>(name).into_iter().flatten().cloned().collect();
    let prefixes = if matches.get_flag("all") { vec![String::new()] } else { values("prefix") };
    let mut request = BalanceRequest { dry_run: true, prefixes, addresses: values("address") };
    let mut api = Api::connect(matches)?;
    let mut report: BalanceReport = api.post(PATH, &request)?;
    if matches.get_flag("dry-run") {
        return print_result(matches, &report, describe);
    }
    if !report.plan.is_empty() {
        confirm(matches, &format!("move about {} to other nodes", planned(&report)))?;
        request.dry_run = false;
        report = run_rounds(&mut api, &request, !matches.get_flag("json"))?;
    }
    print_result(matches, &report, describe)?;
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
    api: &mut Api,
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
