//! Crashes, restarts, partitions, wipes and adds nodes.

use super::cases::InvariantCase;
use super::client::{get, http, items};
use super::files::{self, ADMIN_TOKEN};
use super::host::CLOCK_STEP_MS;
use super::topology::{JOINER, PEERS_PORT, SETTLE_MS, address};
use super::world::{OperationsRun, SimulatorCommand, node_list, pause};
use broker_core::ids::NodeId;
use broker_core::membership::{Member, MemberChange};
use quorate_common::config::REJOIN_ID_STEP;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode};
use quorate_node::peer::frames::HEADER_BYTES;

/// The time limit for a stop, a join or a replacement.
const LIFECYCLE_MS: u64 = 40_000;

/// Long enough for an alert to be due.
const LONG_MS: u64 = 38_000;

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    Stop,
    Isolate,
    BreakLink,
    CrashMajority,
    RestartAll,
    Join,
    Wipe,
    StepClock,
    /// A node loses a link, and then crashes.
    BreakLinkThenCrash,
    /// The sensors and a webhook become unreachable, and then the reporter fails.
    LoseUplink,
}

/// Injects faults until `end`, and heals each. It draws without replacement, so a run has most kinds.
pub(super) async fn run(world: &OperationsRun, end: u64) {
    use Fault::{BreakLink, Crash, CrashMajority, Isolate, Join, RestartAll, StepClock, Stop, Wipe};
    let mut faults = Vec::new();
    pause(2 * SETTLE_MS).await;
    while world.now() < end {
        if faults.is_empty() {
            faults = vec![
                Fault::BreakLinkThenCrash,
                Fault::LoseUplink,
                Crash,
                Stop,
                Isolate,
                BreakLink,
                CrashMajority,
                RestartAll,
                Join,
                Wipe,
                StepClock,
            ];
        }
        let fault = faults.swap_remove(world.below(faults.len()));
        inject(world, fault, victim(world).await).await;
        if world.now() < end {
            pause(duration(world)).await;
        }
    }
}

/// Restarts some members, so that the causes of their alerts end while they are down.
pub(super) async fn restart_some(world: &OperationsRun) {
    let nodes = Vec::from_iter(world.members().into_iter().filter(|_| !world.one_in(3)));
    outage(world, &nodes, world.one_in(2), 1_000).await;
}

/// Either too short for an alert, or long enough that one is due.
fn duration(world: &OperationsRun) -> u64 {
    if world.one_in(3) { world.between(500, 6_000) } else { world.between(18_000, 45_000) }
}

/// The usual reporter of alerts, a random node, or one in the middle of a change or a notification.
async fn victim(world: &OperationsRun) -> usize {
    world.busy_node.take();
    for _ in 0..world.pick(&[0, 250]) {
        pause(20).await;
        if let Some(node) = world.busy_node.take() {
            pause(world.between(0, 300)).await;
            return node;
        }
    }
    world.pick(&[1, world.any_node()])
}

async fn inject(world: &OperationsRun, fault: Fault, node: usize) {
    let members = world.members();
    let others = Vec::from_iter(members.iter().copied().filter(|other| *other != node));
    match fault {
        Fault::Join if !members.contains(&JOINER) => join(world).await,
        Fault::Wipe if node != JOINER => wipe(world, node).await,
        Fault::Crash | Fault::Join | Fault::Wipe => outage(world, &[node], true, duration(world)).await,
        Fault::Stop => outage(world, &[node], false, duration(world)).await,
        Fault::CrashMajority => outage(world, &others, true, duration(world)).await,
        Fault::RestartAll => outage(world, &members, world.one_in(2), world.between(500, 15_000)).await,
        Fault::Isolate => partition(world, node, &others).await,
        Fault::BreakLink => partition(world, node, &[world.pick(&others)]).await,
        Fault::BreakLinkThenCrash => {
            partition(world, node, &[world.pick(&others)]).await;
            outage(world, &[node], true, LONG_MS).await;
        }
        Fault::LoseUplink => {
            let reporter = members
                .iter()
                .copied()
                .min_by_key(|node| world.topology.borrow().hosts[*node].id)
                .unwrap_or(node);
            record(world, "lost uplink", reporter);
            world.are_sensors_offline.set(true);
            world.webhook.borrow_mut().is_down = true;
            pause(LONG_MS).await;
            world.webhook.borrow_mut().is_down = false;
            outage(world, &[reporter], world.one_in(2), LONG_MS).await;
            world.are_sensors_offline.set(false);
        }
        Fault::StepClock => {
            pause(SETTLE_MS.saturating_sub(world.stable_ms())).await;
            for (offset_ms, lasts_ms) in
                [(world.pick(&[-CLOCK_STEP_MS, CLOCK_STEP_MS]), duration(world)), (0, SETTLE_MS)]
            {
                record(world, "clock step", node);
                world.topology.borrow_mut().hosts[node].clock_offset_ms = offset_ms;
                pause(lasts_ms).await;
            }
        }
    }
}

fn record(world: &OperationsRun, fault: &'static str, node: usize) {
    world.note(&format!("fault: {fault}, node {node}"));
    *world.log.borrow_mut().faults.entry(fault).or_default() += 1;
}

fn disturb(world: &OperationsRun) {
    world.topology.borrow_mut().changed_at = world.now();
}

pub(super) fn start(world: &OperationsRun, node: usize) {
    world.note(&format!("fault ends: node {node} starts"));
    disturb(world);
    let (model, host) = (&mut *world.model.borrow_mut(), &mut world.topology.borrow_mut().hosts[node]);
    files::write(world, node, model.newest_files(node));
    (model.applied[node].files, model.applied[node].settings) = (model.files[node].len() - 1, 0);
    host.is_listed |= host.id == 0 && node != JOINER;
    (host.id, host.is_up, host.started_at) = (host.id.max(node as u32), true, world.now());
    world.commands.borrow_mut().push(SimulatorCommand::Start(node));
}

fn stop(world: &OperationsRun, node: usize, is_crash: bool) {
    record(world, if is_crash { "kill" } else { "graceful stop" }, node);
    disturb(world);
    let host = &mut world.topology.borrow_mut().hosts[node];
    host.stopped_at = world.now();
    if is_crash {
        (host.is_up, host.crashed_at) = (false, world.now());
        host.crashes.push(world.now());
        world.commands.borrow_mut().push(SimulatorCommand::Kill(node));
    } else {
        host.must_stop = true;
        host.stop_waker.take().into_iter().for_each(std::task::Waker::wake);
    }
}

async fn outage(world: &OperationsRun, nodes: &[usize], is_crash: bool, lasts_ms: u64) {
    // A query makes one member copy the latest records, so the survivors differ.
    if let Some(survivor) = world.members().into_iter().find(|node| !nodes.contains(node))
        && is_crash
        && world.stable_ms() > SETTLE_MS
        && !world.one_in(4)
    {
        get(survivor, "/devices?limit=1").await;
    }
    nodes.iter().for_each(|node| stop(world, *node, is_crash));

    complete(world, "the stop", async || {
        nodes.iter().all(|node| !world.topology.borrow().hosts[*node].is_up)
    })
    .await;
    pause(lasts_ms).await;
    for node in nodes {
        start(world, *node);
        pause(world.between(100, 1_500)).await;
    }
}

async fn partition(world: &OperationsRun, node: usize, others: &[usize]) {
    record(world, if others.len() > 1 { "isolation" } else { "broken link" }, node);
    world.note(&format!("fault: node {node} loses its links to nodes {}", node_list(others)));
    disturb(world);
    world.topology.borrow_mut().cuts.extend(others.iter().map(|other| (node.min(*other), node.max(*other))));
    world.commands.borrow_mut().extend(others.iter().map(|other| SimulatorCommand::Cut(node, *other)));
    // A node that starts in isolation has only its own disk to go by.
    if others.len() > 1 && world.one_in(3) {
        outage(world, &[node], true, 500).await;
    }
    pause(duration(world)).await;
    world.note("fault ends: the links work again");
    disturb(world);
    world.topology.borrow_mut().cuts.clear();
    world.commands.borrow_mut().extend(others.iter().map(|other| SimulatorCommand::Repair(node, *other)));
}

async fn join(world: &OperationsRun) {
    record(world, "join", JOINER);
    let committed = world.model.borrow().committed;
    world.model.borrow_mut().confirm(JOINER, committed);
    start(world, JOINER);
    let node = NodeId(JOINER as u32);
    let member = Member::plain(node, address(JOINER, PEERS_PORT).to_string());
    let body = encode(&AdminRequest::Change(MemberChange::Join { node, member })).slice(HEADER_BYTES..);
    let request = format!("POST /api/v1/members/change?node={}", world.topology.borrow().hosts[2].id);
    complete(world, "the admission", async || {
        let response = http(world.any_node(), ADMIN_TOKEN, &request, "octet-stream", &body).await;
        matches!(response, Some((200, body)) if matches!(decode(&body), Some(AdminResponse::Changed(Ok(_)))))
    })
    .await;
    await_membership(world, JOINER).await;
}

/// Restarts `node` with an empty data directory, so that it rejoins under a new ID.
async fn wipe(world: &OperationsRun, node: usize) {
    pause(SETTLE_MS.saturating_sub(world.stable_ms())).await;
    stop(world, node, true);
    pause(world.between(500, 3_000)).await;
    record(world, "wiped disk", node);
    std::fs::remove_dir_all(files::path(world, node, "data")).expect("the node has a data directory");
    world.topology.borrow_mut().hosts[node].id += REJOIN_ID_STEP;
    world.topology.borrow_mut().hosts[node].is_listed = false;
    world.topology.borrow_mut().hosts[node].wiped_at = world.now();
    start(world, node);
    await_membership(world, node).await;
}

/// Waits until `node` is ready, and lists exactly the expected members.
async fn await_membership(world: &OperationsRun, node: usize) {
    let ids = Vec::from_iter(world.members().into_iter().map(|node| world.topology.borrow().hosts[node].id));
    complete(world, "the change of members", async || {
        let listed = get(node, "/members").await.unwrap_or_default();
        let listed = items(&listed["members"]);
        listed.len() == ids.len()
            && ids.iter().all(|id| listed.iter().any(|member| member["node"] == *id))
            && matches!(http(node, ADMIN_TOKEN, "GET /ready", "json", &[]).await, Some((200, _)))
    })
    .await;
    world.topology.borrow_mut().hosts[node].is_listed = true;
    world.note("fault ends: the members have changed");
    pause(SETTLE_MS).await;
}

/// Polls until a change of the topology `is_done`.
async fn complete(world: &OperationsRun, change: &str, is_done: impl AsyncFn() -> bool) {
    let deadline = world.now() + LIFECYCLE_MS;
    while !is_done().await && world.now() < deadline {
        disturb(world);
        pause(300).await;
    }
    disturb(world);
    world.check(InvariantCase::Lifecycle, world.now() < deadline, &format!("{change} does not complete"));
}
