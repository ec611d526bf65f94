//! Injects the lab's faults. A fault of one node lasts until the cluster has delivered all outstanding
//! messages, so the two healthy nodes must deliver them without the faulty one.

use super::history::{FaultKind, FaultPeriod, LinkState};
use super::nodes::{HUNG_NODE, wait_until_disk_stalled, wait_until_healthy};
use super::roster::{Client, DeviceKind, NODES};
use super::usage::CpuStopwatch;
use super::{CATCH_UP_TIMEOUT, LabRun, POLL_INTERVAL, features};
use crate::experiments::brokers::commands;
use crate::experiments::{failed, failure};
use quorate_common::error::Failure;
use quorate_process::{Node, Signal};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// At each fault, one device per node is powered off for every this many devices in the lab.
const DEVICES_PER_POWER_OFF: usize = 300;
/// The minimum duration of the crash, the disk hang and the freeze. It exceeds a gateway's lease, and the
/// default time within which a device must be able to publish after a fault.
const FAULT_DURATION: Duration = Duration::from_secs(15);
const POWER_CUT_DURATION: Duration = Duration::from_secs(3);
/// The additional time for each device after the power cut, in which the nodes hash its password again.
const LOGIN_TIME: Duration = Duration::from_millis(40);
/// The age of the mirrored messages at a fault. The cluster cannot tell a write in the last seconds before a
/// crash from one after it, which rightly supersedes a will message.
const MIRROR_AGE: Duration = Duration::from_secs(8);

impl LabRun {
    /// Kills the node that runs the bridge, or without a bridge the first node.
    pub(super) async fn kill(&mut self) -> Result<(), Failure> {
        let (node, victims) = self.aim_at_bridge().await?;
        let mut survivors = self.member_pids();
        survivors.remove(node);
        let stopwatch = CpuStopwatch::start(survivors)?;
        self.begin_fault(FaultKind::Kill, &[node], &victims)?;
        self.nodes[node].kill().map_err(failure)?;
        sleep(FAULT_DURATION).await;
        self.usage.failover = stopwatch.stop()?;
        self.catch_up().await?;
        self.nodes.start_stopped().await?;
        self.end_faults();
        Ok(())
    }

    pub(super) async fn hang_disk(&mut self) -> Result<(), Failure> {
        self.begin_fault(FaultKind::HungDisk, &[HUNG_NODE], &self.victims())?;
        self.disk.hang()?;
        sleep(FAULT_DURATION).await;
        wait_until_disk_stalled(&self.nodes[HUNG_NODE]).await?;
        self.catch_up().await?;
        self.disk.release()?;
        wait_until_healthy(&self.nodes[HUNG_NODE]).await?;
        self.end_faults();
        Ok(())
    }

    /// Suspends the node that runs the bridge, until its clients have given up on it.
    pub(super) async fn freeze(&mut self) -> Result<(), Failure> {
        self.return_clients_home().await?;
        let (node, victims) = self.aim_at_bridge().await?;
        self.begin_fault(FaultKind::Freeze, &[node], &victims)?;
        self.nodes[node].signal(Signal::STOP).map_err(failure)?;
        sleep(FAULT_DURATION).await;
        // The ping timeout of the clients bounds this wait.
        while self.context.history.borrow().running.values().any(|link| *link == LinkState::Connected(node)) {
            sleep(POLL_INTERVAL).await;
        }
        self.catch_up().await?;
        self.nodes[node].signal(Signal::CONT).map_err(failure)?;
        wait_until_healthy(&self.nodes[node]).await?;
        self.end_faults();
        Ok(())
    }

    /// Stops each node as soon as the previous one is ready, as in a rolling upgrade.
    pub(super) async fn restart_all(&mut self) -> Result<(), Failure> {
        for node in 0..NODES {
            self.begin_fault(FaultKind::Terminate, &[node], &self.victims())?;
            commands::stop(&mut self.nodes[node]).await?;
            self.nodes.start_stopped().await?;
            self.end_faults();
        }
        Ok(())
    }

    /// Kills all nodes of the cluster at once. The host keeps the writes that they have not synced.
    pub(super) async fn cut_power(&mut self) -> Result<(), Failure> {
        let (_, victims) = self.aim_at_bridge().await?;
        let all: [usize; NODES] = std::array::from_fn(|node| node);
        self.begin_fault(FaultKind::PowerCut, &all, &victims)?;
        // Suspend them first, so that no node sees another one end.
        self.nodes[..NODES].iter().try_for_each(|node| node.signal(Signal::STOP)).map_err(failure)?;
        self.nodes[..NODES].iter_mut().try_for_each(Node::kill).map_err(failure)?;
        sleep(POWER_CUT_DURATION).await;
        self.nodes.start_stopped().await?;
        self.end_faults();
        self.catch_up_within(CATCH_UP_TIMEOUT + LOGIN_TIME * self.context.roster.devices as u32).await
    }

    /// Spreads the clients evenly again. The bridge may run on the node that the clients have left.
    async fn return_clients_home(&mut self) -> Result<(), Failure> {
        self.announce("the clients return to their first nodes");
        let (context, deadline) = (&self.context, Instant::now() + CATCH_UP_TIMEOUT);
        let is_away = |(&client, link): (&Client, &LinkState)| {
            !context.roster.is(client, DeviceKind::Sleeper)
                && *link != LinkState::Connected(context.roster.home(client))
        };
        context.returns_home.set(true);
        while context.history.borrow().running.iter().any(is_away) {
            if Instant::now() > deadline {
                return Err(Failure::run(format!(
                    "clients cannot return to their nodes in {CATCH_UP_TIMEOUT:?}"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        context.returns_home.set(false);
        self.catch_up().await
    }

    /// Returns the node that runs the bridge, and the devices to power off. The second site then has an old
    /// copy of their online status for the bridge to fetch.
    async fn aim_at_bridge(&mut self) -> Result<(usize, Vec<usize>), Failure> {
        let victims = self.victims();
        if !self.context.roster.is_full() {
            return Ok((0, victims));
        }
        let mirror =
            features::mirror_status(&self.context, self.passwords[&Client::Mirror].clone(), &victims);
        let mirrored = timeout(CATCH_UP_TIMEOUT, mirror).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        mirrored.map_err(|error| failed("publish at the second site", error))?;
        sleep(MIRROR_AGE).await;
        Ok((features::bridge_node(&self.nodes).await?, victims))
    }

    /// Some connected devices of each node. One is from the first rooms, which silence rules watch, and the
    /// others are from the last rooms, so that watched devices survive too.
    fn victims(&self) -> Vec<usize> {
        let (roster, history) = (self.context.roster, self.context.history.borrow());
        let mut victims = Vec::new();
        for node in 0..NODES {
            let mut here = (0..roster.devices).filter(|device| {
                roster.kind(*device) != DeviceKind::Sleeper
                    && history.running.get(&Client::Device(*device)) == Some(&LinkState::Connected(node))
            });
            victims.extend(here.next());
            victims.extend(here.rev().take(roster.devices.div_ceil(DEVICES_PER_POWER_OFF) - 1));
        }
        victims
    }

    /// Records the start of a fault, and powers off the `victims`. Their sockets close only when this task
    /// next yields, so their will messages must survive the fault that the caller injects.
    fn begin_fault(&mut self, kind: FaultKind, nodes: &[usize], victims: &[usize]) -> Result<(), Failure> {
        // The fault must not hide an earlier crash.
        self.nodes.check_running().map_err(failure)?;
        let description = match kind {
            FaultKind::Kill => "kill -9",
            FaultKind::HungDisk => "the disk hangs",
            FaultKind::Freeze => "SIGSTOP",
            FaultKind::Terminate => "SIGTERM",
            FaultKind::PowerCut => "power cut",
        };
        let mut history = self.context.history.borrow_mut();
        for &node in nodes {
            self.announce(&format!("node {}: {description}", node + 1));
            history.faults.push(FaultPeriod { kind, node, began: self.context.now(), ended: None });
        }
        for &device in victims {
            self.handles[&Client::Device(device)].abort();
            history.power_off(device);
        }
        Ok(())
    }

    fn end_faults(&self) {
        for fault in &mut self.context.history.borrow_mut().faults {
            fault.ended.get_or_insert(self.context.now());
        }
    }
}
