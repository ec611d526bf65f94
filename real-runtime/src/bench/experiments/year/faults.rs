//! The faults of the year. Each must raise its alert, and the alert must end with its cause.

use super::calendar::DAY_S;
use super::clients::{self, NEVER_S, Session};
use super::history::{NODES, QueueOverflow, StatusSample};
use super::judge::LASTING;
use super::{CERTIFICATE_DAYS, MONTH_DAYS, YEAR_DAYS, YearSoakTest};
use crate::experiments::brokers::commands;
use crate::experiments::{failed, failure};
use futures_util::future::try_join_all;
use quorate_common::error::Failure;
use quorate_ledger::LossExemption;
use std::io;
use std::time::Duration;
use tokio::time::sleep;

/// The index of the node whose disk rots, and which is then replaced.
const FAILING_NODE: usize = 2;
/// The index of the node that rejoins with an empty disk.
const EMPTIED_NODE: usize = 1;
/// The number of devices that sleep through a power cut. Each node leads the shards of some.
const SLEEPERS: usize = 12;
/// A sleeper's session outlasts the power cut, but not by the clock that is ahead.
const SLEEPER_EXPIRY_S: u32 = (MONTH_DAYS + MONTH_DAYS / 2) * DAY_S;
/// A node stores a step of its clock within 4 s. After an earlier crash, the step would count as downtime.
const CLOCK_PERSISTENCE: Duration = Duration::from_secs(6);
/// How often bit rot is injected, if compaction keeps removing the damaged file before the scrub reads it.
const ROT_ATTEMPTS: usize = 3;

impl YearSoakTest {
    /// In the full run, the operator overlooks the warning, and sends no signal after the renewal.
    pub(super) async fn renew_certificates(&mut self) -> Result<(), Failure> {
        self.advance_to(CERTIFICATE_DAYS - 10).await?;
        self.expect_alert("certificate_expires").await;
        if !self.is_short {
            self.advance_to(CERTIFICATE_DAYS - 1).await?;
            self.nodes.set_day(CERTIFICATE_DAYS)?;
            self.nodes.back_up().await?;
            self.expect_alert("certificate_expired").await;
            self.announce("  no device can connect");
            sleep(LASTING).await;
        }
        self.nodes.issue_certificates(2 * YEAR_DAYS).await?;
        if self.is_short {
            self.nodes.reload()?;
        }
        self.wait_until_green().await
    }

    /// A subscriber stays away until its queue overflows. It is owed all readings that had room.
    pub(super) async fn forget_session(&mut self) -> Result<(), Failure> {
        let (context, began) = (self.context.clone(), self.context.now());
        let session = context.new_session("forgotten", 0, NEVER_S);
        let consumer = context.subscribe(&session, "visitors/#").await;
        let consumer = consumer.map_err(|error| failed("create a session", error))?;
        self.advance_to(self.day() + 2 * MONTH_DAYS).await?;
        let readings = {
            let published = &context.history.borrow().readings.published;
            let mut queued = (0..published.len()).filter(|it| {
                published[*it].sent_at >= began && published[*it].publisher.starts_with("visitor")
            });
            queued.nth(self.settings.queue_messages_max).unwrap_or(published.len())..published.len()
        };
        context.history.borrow_mut().overflow = Some(QueueOverflow { consumer, readings });
        self.expect_alert("queue_nearly_full").await;
        self.expect_alert("messages_dropped").await;
        self.tasks.spawn_local(clients::run_subscriber(context, session, consumer));
        self.catch_up(began).await;
        // `messages_dropped` lasts for another minute, and must be over after the next phase.
        self.wait_for("the end of `queue_nearly_full`", |sample| !sample.has("queue_nearly_full")).await
    }

    /// All nodes are down for a month. Then `wrong_node` boots with its clock at `wrong_day`.
    pub(super) async fn cut_power(&mut self, wrong_node: usize, wrong_day: u32) -> Result<(), Failure> {
        let (context, began) = (self.context.clone(), self.context.now());
        let sleepers = try_join_all((0..SLEEPERS).map(|number| self.add_sleeper(number % NODES))).await;
        let sleepers = sleepers.map_err(|error| failed("queue commands", error))?;
        let retired = context.new_session("retired", 0, DAY_S);
        let has_session = async || {
            let is_present = context.with_connection(&retired, async |client| Ok(client.session_present()));
            is_present.await.map_err(|error| failed("connect a device", error))
        };
        has_session().await?;
        sleep(CLOCK_PERSISTENCE).await;

        self.nodes.cluster.kill_all().map_err(failure)?;
        self.nodes.set_day(self.day() + MONTH_DAYS)?;
        self.nodes.set_clock(wrong_node, wrong_day)?;
        self.nodes.cluster.start_all().map_err(failure)?;
        self.expect_alert("backup_overdue").await;
        self.expect_alert("clock_differs").await;
        for (session, consumer) in sleepers {
            self.tasks.spawn_local(clients::run_subscriber(context.clone(), session, consumer));
        }
        // A majority that includes a clock in the past proves no downtime, and then keeps the session.
        if has_session().await? && wrong_day > self.day() {
            context.report(format!("the session of {} outlived its expiry by a month", retired.id));
        }
        self.catch_up(began).await;

        self.nodes.set_day(self.day())?;
        self.nodes.back_up().await?;
        self.wait_until_green().await
    }

    /// Creates a session with two queued commands, the first of which expires during the power cut.
    async fn add_sleeper(&self, node: usize) -> io::Result<(Session, usize)> {
        let context = &self.context;
        let sleeper = context.new_session("sleeper", node, SLEEPER_EXPIRY_S);
        let (topic, controller) =
            (format!("{}/commands", sleeper.id), context.new_session("controller", node, 0));
        let consumer = context.subscribe(&sleeper, &topic).await?;
        let commands =
            [(DAY_S, Some(LossExemption::Expired)), (SLEEPER_EXPIRY_S, None)].map(|(expiry_s, exception)| {
                let (mut publish, index) = context.reading(&controller, &topic);
                publish.properties.message_expiry_s = Some(expiry_s);
                let published = &mut context.history.borrow_mut().readings.published;
                published.last_mut().expect("a reading was just entered").exception = exception;
                (publish, index)
            });
        context.with_connection(&controller, async |client| context.publish(client, &commands).await).await?;
        Ok((sleeper, consumer))
    }

    /// A bit flips on the disk of a running node, which must notice that, repair it, and survive a restart.
    pub(super) async fn corrupt_log(&mut self) -> Result<(), Failure> {
        let began = self.context.now();
        let is_noticed =
            || self.context.history.borrow().alerts_in(&(began..self.context.now())).contains("log_damaged");
        for _ in (0..ROT_ATTEMPTS).take_while(|_| !is_noticed()) {
            let file = self.nodes.flip_bit(FAILING_NODE).map_err(|error| failed("damage a log", error))?;
            self.wait_for("the scrub", |_| is_noticed() || !file.exists()).await?;
            // The repair can remove the file before the alert fires.
            let due_at = self.context.now() + LASTING;
            self.wait_for("the alert `log_damaged`", |sample| is_noticed() || sample.at > due_at).await?;
        }
        if !is_noticed() {
            return Err(Failure::run("the damage raised no alert"));
        }
        self.wait_until_green().await?;
        self.nodes.cluster[FAILING_NODE].start().map_err(failure)?;
        self.wait_for("the restarted node", StatusSample::is_ready).await
    }

    /// A machine dies. Its successor has the same configuration, and an empty disk.
    pub(super) async fn replace_machine(&mut self) -> Result<(), Failure> {
        self.nodes.cluster[FAILING_NODE].wipe().map_err(failure)?;
        self.expect_alert("node_down").await;
        let join = format!("join --replace {} --no-serve --config quorate.toml", FAILING_NODE + 1);
        commands::run(&self.nodes.cluster[FAILING_NODE], &join).await?;
        self.start_successor(FAILING_NODE).await
    }

    /// A member loses its disk, and returns without an operator.
    pub(super) async fn empty_disk(&mut self) -> Result<(), Failure> {
        self.nodes.cluster[EMPTIED_NODE].wipe().map_err(failure)?;
        self.nodes.cluster[EMPTIED_NODE].configure("\n[recovery]\nrejoin = true\n").map_err(failure)?;
        self.expect_alert("node_down").await;
        self.start_successor(EMPTIED_NODE).await
    }

    async fn start_successor(&mut self, node: usize) -> Result<(), Failure> {
        self.nodes.cluster[node].start().map_err(failure)?;
        self.wait_until_green().await?;
        // This holds only when the new machine has a current replica of each shard.
        commands::run(&self.nodes.cluster[0], "members safe-to-stop 1 --wait --config quorate.toml").await
    }
}
