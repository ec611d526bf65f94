//! Runs the core's [`Alerter`] on a real node.

use super::destination_set::DestinationSet;
use super::files::{AlertFiles, SaveLock, StoredAlerts};
use super::notification::AlertSender;
use super::watch::RuleWatch;
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{
    AlertMessage, AlertOutput, AlertTable, Alerter, AttemptResult, Channel, EVALUATION_INTERVAL_S,
    Notification,
};
use broker_core::time::Instant;
use quorate_common::admin_types::node::AlertState;
use quorate_common::admin_types::to_json;
use quorate_common::config::Config;
use quorate_node::observability::alert_source::{AlertMetricsSource as _, to_alert};
use quorate_node::production::ProductionNode;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::util::clock;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
/// The channel that every member has: its log, its history and `$SYS/alerts`.
const HISTORY_CHANNEL: &str = "history";

/// The connections to the other members.
pub(crate) trait MemberTransport {
    fn members(&self) -> BTreeSet<NodeId>;
    /// Starts to send `message`, which may be lost.
    fn send(self: Rc<Self>, to: NodeId, message: AlertMessage);
}

pub(crate) struct AlertDriver {
    own: NodeId,
    node: ProductionNode,
    transport: Rc<dyn MemberTransport>,
    destinations: DestinationSet,
    files: RefCell<AlertFiles>,
}

impl AlertDriver {
    /// Loads the stored alerts, and starts the tasks that evaluate the rules and keep the time.
    pub(crate) fn start(
        own: NodeId,
        node: &ProductionNode,
        config: &Config,
        keys: TlsKeys,
        damaged_snapshots: Vec<String>,
        transport: Rc<dyn MemberTransport>,
    ) -> (Rc<Self>, SaveLock) {
        let (files, StoredAlerts { table, history, migrated }) = AlertFiles::load(&config.data);
        let (now, lock) = (node.borrow().now(), files.lock());
        let mut alerter = Alerter::new(own, table, SECOND, now, clock::wall().as_millis());
        alerter.set_members(transport.members());
        *node.borrow_mut().alerter() = Some(alerter);
        *node.borrow_mut().alert_history() = history;
        let destinations = DestinationSet::new(AlertSender::new(config));
        let driver =
            Rc::new(AlertDriver { own, node: node.clone(), transport, destinations, files: files.into() });
        spawn_local(
            driver.clone().evaluate(RuleWatch::new(own, config, keys, damaged_snapshots, now), migrated),
        );
        spawn_local(driver.clone().keep_time());
        (driver, lock)
    }

    pub(crate) fn on_message(self: &Rc<Self>, from: NodeId, message: AlertMessage) {
        self.handle(|alerter, now| alerter.on_message(now, from, message));
    }

    async fn keep_time(self: Rc<Self>) {
        loop {
            let members = self.transport.members();
            self.handle(|alerter, _| alerter.set_members(members));
            sleep(self.with_alerter(|alerter, now| alerter.deadline().saturating_since(now))).await;
        }
    }

    async fn evaluate(self: Rc<Self>, mut watch: RuleWatch, mut migrated: Vec<(Notification, bool)>) {
        loop {
            sleep(SECOND * EVALUATION_INTERVAL_S).await;
            let definitions = self.node.borrow().alert_destinations();
            let mut channels = self.destinations.update(definitions).await;
            channels.push(Channel {
                id: HISTORY_CHANNEL.to_owned(),
                destination: String::new(),
                expires_alerts: false,
            });
            let mut node = self.node.borrow_mut();
            let mut alerter = node.alerter().take().expect("the alerts have started");
            alerter.set_channels(channels);
            migrated.drain(..).for_each(|(alert, is_delivered)| alerter.import(&alert, is_delivered));
            let mut observation = watch.observe(&mut *node, &alerter);
            observation.conditions.extend(self.destinations.conditions(node.now()));
            *node.alerter() = Some(alerter);
            drop(node);
            self.handle(|alerter, now| alerter.observe(now, clock::wall().as_millis(), observation));
        }
    }

    fn with_alerter<T>(&self, call: impl FnOnce(&mut Alerter, Instant) -> T) -> T {
        let mut node = self.node.borrow_mut();
        let now = node.now();
        call(node.alerter().as_mut().expect("the alerts have started"), now)
    }

    /// Passes an input to the state machine, and executes its outputs.
    fn handle(self: &Rc<Self>, input: impl FnOnce(&mut Alerter, Instant)) {
        self.with_alerter(input);
        loop {
            let outputs = self.with_alerter(Alerter::take_outputs);
            if outputs.is_empty() {
                return;
            }
            outputs.into_iter().for_each(|output| self.execute(output));
        }
    }

    fn execute(self: &Rc<Self>, output: AlertOutput) {
        match output {
            AlertOutput::Send(to, message) => self.transport.clone().send(to, message),
            AlertOutput::Save(table) => self.save(&table),
            AlertOutput::Notify { channel, notification } if channel == HISTORY_CHANNEL => {
                self.record(notification);
                self.with_alerter(|alerter, now| {
                    alerter.on_attempted(now, &channel, AttemptResult::Accepted);
                });
            }
            AlertOutput::Notify { channel, notification } => {
                let (driver, attempt) = (self.clone(), self.destinations.attempt(&channel, notification));
                spawn_local(async move {
                    let result = attempt.await;
                    driver.handle(|alerter, now| {
                        driver.destinations.on_attempted(&channel, result, now);
                        alerter.on_attempted(now, &channel, result);
                    });
                });
            }
        }
    }

    fn save(self: &Rc<Self>, table: &AlertTable) {
        let driver = self.clone();
        let save = self.files.borrow().save(table, self.node.borrow_mut().alert_history());
        spawn_local(async move {
            let result = save.await;
            let has_succeeded = driver.files.borrow_mut().on_saved(&result);
            driver.handle(|alerter, _| alerter.on_saved(has_succeeded));
        });
    }

    fn record(&self, notification: Notification) {
        let record = to_alert(notification);
        let (alert, text) = (&record.alert, &record.text);
        match record.state {
            AlertState::Active => tracing::warn!(name: "alert", target: "alerts", alert, "{text}"),
            AlertState::Resolved => tracing::info!(name: "alert_over", target: "alerts", alert, "{text}"),
        }
        let mut node = self.node.borrow_mut();
        node.alert_history().record(self.own, clock::wall().as_millis(), &record);
        node.announce(&format!("$SYS/alerts/{alert}"), to_json(&record).to_string());
    }
}
