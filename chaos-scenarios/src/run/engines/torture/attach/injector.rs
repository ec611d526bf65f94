//! Injects and heals the faults of nodes and links with the recipe's commands, and verifies their effect.
//!
//! Commands run in the order of the schedule, one after the other. So slow commands delay faults, but never
//! make more of them overlap than the plan says.

use super::checks::ClusterChecks;
use super::history::FaultLog;
use super::probe::ANSWER_TIMEOUT;
use super::recipe::Cluster;
use super::shell::POLL_INTERVAL;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::Instant;
use quorate_common::escape::plain;
use sim::history::{DownReason, EventKind, Record};
use sim::scenario::{Fault, FaultKind, Scenario};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

/// How long a fault may take to show after its command has returned.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A node that does not answer for this long counts as paused or switched off.
const SILENCE: Duration = Duration::from_secs(1);
/// The pause between two checks of a node or link.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The effect of one command. The variants are in the order of healing, because a command for a link may
/// need its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InjectedEffect {
    Pause(NodeId),
    Kill(NodeId),
    /// `node` drops the traffic from `peer`.
    Block {
        node: NodeId,
        peer: NodeId,
    },
}

impl InjectedEffect {
    /// The effects of a fault. There are none if the fault concerns a client.
    pub(super) fn of(cluster: &Cluster, kind: &FaultKind) -> Vec<InjectedEffect> {
        match *kind {
            FaultKind::Kill { node } | FaultKind::PowerLoss { node } => vec![InjectedEffect::Kill(node)],
            FaultKind::Pause { node } => vec![InjectedEffect::Pause(node)],
            _ => {
                let cut = cluster.links().into_iter().filter(|(node, peer)| kind.cuts(*peer, *node));
                cut.map(|(node, peer)| InjectedEffect::Block { node, peer }).collect()
            }
        }
    }

    /// The command that injects this effect, and the command that heals it.
    pub(super) fn commands(self, cluster: &Cluster) -> [String; 2] {
        let (commands, node, peer) = match self {
            InjectedEffect::Pause(node) => (&cluster.pause, node, node),
            InjectedEffect::Kill(node) => (&cluster.kill, node, node),
            InjectedEffect::Block { node, peer } => (&cluster.block, node, peer),
        };
        let commands = commands.as_ref().expect("scenarios keep only the faults that the recipe can inject");
        [&commands.inject, &commands.heal].map(|command| cluster.fill(command, node, peer))
    }
}

/// The starts (`true`) and ends of the faults that need commands, in order. Ends win a tie.
pub(super) fn schedule<'a>(cluster: &Cluster, scenario: &'a Scenario) -> Vec<(Instant, bool, &'a Fault)> {
    let mut events = Vec::new();
    for fault in
        scenario.faults_that_happen().filter(|fault| !InjectedEffect::of(cluster, &fault.kind).is_empty())
    {
        let until = fault.until.min(scenario.phases.heal_at()).max(fault.from + Duration::from_nanos(1));
        events.extend([(fault.from, true, fault), (until, false, fault)]);
    }
    events.sort_by_key(|(at, starts, _)| (*at, *starts));
    events
}

/// The faults of one run.
pub(super) struct FaultInjector<'a> {
    checks: ClusterChecks<'a>,
    cluster: &'a Cluster,
    begun: std::time::Instant,
    /// The effects whose injection was attempted, and whose healing command has not succeeded yet.
    active: BTreeSet<InjectedEffect>,
    /// The active effects that were not seen. Their healing commands may rightly fail.
    unconfirmed: BTreeSet<InjectedEffect>,
    /// The effects whose healing command has run.
    healed: BTreeSet<InjectedEffect>,
    pub(super) log: FaultLog,
}

impl<'a> FaultInjector<'a> {
    /// `begun` is the start of the run.
    pub(super) fn new(checks: ClusterChecks<'a>, begun: std::time::Instant) -> Self {
        let (active, unconfirmed, healed, log) = Default::default();
        FaultInjector { checks, cluster: checks.cluster, begun, active, unconfirmed, healed, log }
    }

    /// Follows the schedule until its end, or until `is_stopped`. Skips the faults that slow commands have
    /// delayed beyond the end of the workload. [`FaultInjector::heal`] must follow in every case.
    pub(super) fn run(&mut self, scenario: &Scenario, is_stopped: &dyn Fn() -> bool) -> Result<(), String> {
        let mut faults: Vec<&Fault> = Vec::new();
        for events in schedule(self.cluster, scenario).chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let (at, starts, _) = events[0];
            while self.now() < at && !is_stopped() {
                std::thread::sleep(POLL_INTERVAL);
            }
            if is_stopped() {
                break;
            }
            let due = events.iter().map(|(.., fault)| *fault);
            if starts && self.now() < scenario.phases.heal_at() {
                due.clone()
                    .for_each(|fault| self.record(self.now(), EventKind::FaultStarted { fault: fault.id }));
                faults.extend(due);
                self.apply(&faults, is_stopped)?;
            } else if !starts {
                let ended: Vec<&Fault> =
                    faults.extract_if(.., |it| due.clone().any(|due| due.id == it.id)).collect();
                self.apply(&faults, is_stopped)?;
                ended
                    .iter()
                    .for_each(|fault| self.record(self.now(), EventKind::FaultEnded { fault: fault.id }));
            }
        }
        Ok(())
    }

    /// Heals and injects until exactly the effects of `faults` are active.
    fn apply(&mut self, faults: &[&Fault], is_stopped: &dyn Fn() -> bool) -> Result<(), String> {
        let all: BTreeSet<_> =
            faults.iter().flat_map(|fault| InjectedEffect::of(self.cluster, &fault.kind)).collect_btree();
        let mut wanted = all.clone();
        wanted.retain(
            |it| !matches!(it, InjectedEffect::Pause(node) if all.contains(&InjectedEffect::Kill(*node))),
        );
        let over = &self.active - &wanted;
        over.iter().try_for_each(|disruption| self.undo(*disruption))?;
        for disruption in over {
            let InjectedEffect::Kill(node) = disruption else { continue };
            self.await_healed(disruption, self.cluster.shell.timeout)?;
            let now = self.now();
            self.record(now, EventKind::NodeUp { node });
            self.log
                .outages
                .iter_mut()
                .filter(|(down, ..)| *down == node)
                .rev()
                .take(1)
                .for_each(|it| it.2 = now);
        }
        let mut blocks = Vec::new();
        for disruption in (&wanted - &self.active).into_iter().rev().take_while(|_| !is_stopped()) {
            let [command, _] = disruption.commands(self.cluster);
            // A command that fails or times out may still have an effect.
            self.active.insert(disruption);
            self.unconfirmed.insert(disruption);
            match disruption {
                InjectedEffect::Kill(node) => self.kill(node, &command)?,
                InjectedEffect::Pause(node) => self.pause(node, &command)?,
                InjectedEffect::Block { node, peer } => {
                    self.cluster.shell.run(&command, &mut || {})?;
                    blocks.push((command, self.link_check(node, peer)));
                }
            }
        }
        let checks: Vec<String> = blocks.iter().map(|(_, check)| check.clone()).collect();
        let results = self.cluster.shell.run_all(&checks);
        if let Some(((command, check), _)) = blocks.iter().zip(results).find(|(_, result)| result.is_ok()) {
            return Err(no_effect(command, &format!("`{}` still succeeds", plain(check))));
        }
        self.unconfirmed.clear();
        Ok(())
    }

    /// Kills a node. An idle connection shows when the process ends, even if a supervisor restarts it.
    fn kill(&mut self, node: NodeId, command: &str) -> Result<(), String> {
        let endpoints = &self.cluster.endpoints;
        let idle =
            endpoints.connect_tcp(node, ANSWER_TIMEOUT).and_then(|it| it.set_nonblocking(true).map(|()| it));
        let idle = idle
            .map_err(|error| format!("node {} is down, although no fault has killed it: {error}", node.0))?;
        let (from, mut down_at) = (self.now(), None);
        let mut watch = || {
            let is_open = idle.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            down_at = down_at.or((!is_open).then(|| self.now()));
            down_at.is_some()
        };
        self.cluster.shell.run(command, &mut || _ = watch())?;
        let returned_at = self.now();
        // A host that is switched off closes no connection.
        if !wait_until(EFFECT_TIMEOUT, &mut || watch() || endpoints.connect_tcp(node, SILENCE).is_err()) {
            return Err(no_effect(command, &format!("node {} keeps its connections open", node.0)));
        }
        self.record(down_at.unwrap_or(returned_at), EventKind::NodeDown { node, why: DownReason::Killed });
        self.log.outages.push((node, from, returned_at));
        Ok(())
    }

    fn pause(&self, node: NodeId, command: &str) -> Result<(), String> {
        self.cluster.shell.run(command, &mut || {})?;
        if wait_until(EFFECT_TIMEOUT, &mut || !self.checks.answers(node, SILENCE)) {
            return Ok(());
        }
        Err(no_effect(command, &format!("node {} still answers", node.0)))
    }

    fn undo(&mut self, disruption: InjectedEffect) -> Result<(), String> {
        self.cluster.shell.run(&disruption.commands(self.cluster)[1], &mut || {})?;
        self.active.remove(&disruption);
        self.healed.insert(disruption);
        Ok(())
    }

    /// Waits until the effect is gone. Pauses and links can be checked only when no other fault is active.
    fn await_healed(&self, disruption: InjectedEffect, timeout: Duration) -> Result<(), String> {
        let (is_healed, symptom) = match disruption {
            InjectedEffect::Kill(node) => (
                wait_until(timeout, &mut || self.cluster.endpoints.connect_tcp(node, SILENCE).is_ok()),
                format!("node {} does not listen", node.0),
            ),
            InjectedEffect::Pause(node) => (
                wait_until(timeout, &mut || self.checks.answers(node, ANSWER_TIMEOUT)),
                format!("node {} does not answer", node.0),
            ),
            InjectedEffect::Block { node, peer } => {
                let check = self.link_check(node, peer);
                let is_up = wait_until(timeout, &mut || self.cluster.shell.run(&check, &mut || {}).is_ok());
                (is_up, format!("`{}` fails", plain(&check)))
            }
        };
        let [_, command] = disruption.commands(self.cluster);
        if is_healed { Ok(()) } else { Err(format!("after `{}`, {symptom}", plain(&command))) }
    }

    /// Heals every active effect, and verifies that all effects of the run are gone.
    ///
    /// # Errors
    /// The message lists the commands that the user must run.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        let mut failed = Vec::new();
        for disruption in self.active.clone() {
            match self.undo(disruption) {
                Ok(()) => {}
                Err(_) if self.unconfirmed.contains(&disruption) => _ = self.healed.insert(disruption),
                Err(error) => {
                    self.healed.remove(&disruption);
                    failed.push((disruption, error));
                }
            }
        }
        // One remaining fault can make the other checks fail too, so they do not wait after a failure.
        for disruption in self.healed.iter().copied() {
            let timeout = if failed.is_empty() { self.cluster.shell.timeout } else { Duration::ZERO };
            failed.extend(self.await_healed(disruption, timeout).err().map(|error| (disruption, error)));
        }
        if failed.is_empty() {
            return Ok(());
        }
        let folder = std::path::absolute(&self.cluster.shell.folder).unwrap_or_default();
        let mut message = "THE CLUSTER IS NOT HEALED:\n".to_owned();
        failed.iter().for_each(|(_, error)| message += &format!("{error}\n"));
        message += &format!("To heal it, run these commands in {}:", folder.display());
        failed.iter().for_each(|(it, _)| message += &format!("\n  {}", it.commands(self.cluster)[1]));
        Err(message)
    }

    fn link_check(&self, node: NodeId, peer: NodeId) -> String {
        self.cluster.fill(
            self.cluster.check_link.as_ref().expect("`block` requires `check_link`"),
            node,
            peer,
        )
    }

    fn record(&mut self, at: Instant, kind: EventKind) {
        self.log.records.push(Record { at, kind });
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.begun.elapsed()
    }
}

/// Returns whether `condition` became true within `timeout`. Checks it at least once.
fn wait_until(timeout: Duration, condition: &mut dyn FnMut() -> bool) -> bool {
    let deadline = std::time::Instant::now() + timeout;
    loop {
        let is_last = std::time::Instant::now() >= deadline;
        if condition() {
            return true;
        }
        if is_last {
            return false;
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

fn no_effect(command: &str, symptom: &str) -> String {
    format!("`{}` succeeded, but had no effect: {symptom}", plain(command))
}
