//! The state of the demonstration. Applies each action to both sides at once.
//!
//! ```text
//!   Starting ── both sides are ready ──► Running ── reset ──► Resetting
//!      ▲                                                          │
//!      └───────────────── all nodes have exited ──────────────────┘
//! ```

use super::controls::{DemoAction, DemoControls};
use super::ledger::{SETTLE_TIME, WAITING_MAX};
use super::side::{DemoCluster, HISTORY_SPAN};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io;
use std::task::Context;
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The interval between two readings of a sensor.
const TICK: Duration = Duration::from_millis(250);
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of recent actions that the chart can mark.
const EVENTS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum DemoPhase {
    Starting,
    Running,
    Resetting,
}

pub(super) struct DemoState {
    sides: [DemoCluster; 2],
    controls: DemoControls,
    phase: DemoPhase,
    phase_began: Instant,
    ticker: Interval,
    /// The time in milliseconds and the path of each recent action.
    events: VecDeque<(u64, String)>,
    /// An error from an action, which ends the demonstration.
    error: Option<io::Error>,
}

impl DemoState {
    pub(super) fn new(sides: [DemoCluster; 2]) -> Self {
        let mut ticker = interval(TICK);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (controls, events, error) = Default::default();
        DemoState {
            sides,
            controls,
            phase: DemoPhase::Starting,
            phase_began: Instant::now(),
            ticker,
            events,
            error,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.phase == DemoPhase::Running
    }

    /// Does the work that is due. The task of `context` is woken when there is more.
    ///
    /// # Errors
    /// If the demonstration cannot continue.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)?;
        while self.ticker.poll_tick(context).is_ready() {
            self.tick()?;
        }
        Ok(())
    }

    fn tick(&mut self) -> io::Result<()> {
        match self.phase {
            DemoPhase::Starting => {
                if let Some(failure) = self.failure() {
                    return Err(io::Error::other(format!("the demonstration cannot start: {failure}")));
                }
                self.apply_controls()?;
                if self.sides.iter().all(DemoCluster::is_ready) {
                    self.enter(DemoPhase::Running);
                } else if self.phase_began.elapsed() > START_TIMEOUT {
                    return Err(io::Error::other(format!(
                        "the clusters were not ready within {} s; check the load of this host",
                        START_TIMEOUT.as_secs()
                    )));
                }
            }
            DemoPhase::Running => {
                self.apply_controls()?;
                let now_ms = self.now_ms();
                self.sides.iter_mut().for_each(|side| side.take_readings(now_ms));
            }
            DemoPhase::Resetting => {
                self.stop()?;
                self.sides.iter_mut().try_for_each(DemoCluster::clear)?;
                self.events.clear();
                self.enter(DemoPhase::Starting);
            }
        }
        Ok(())
    }

    /// Stops both sides, and waits until all processes have exited.
    pub(super) fn stop(&mut self) -> io::Result<()> {
        // A request in progress must not start a node again.
        self.phase = DemoPhase::Resetting;
        self.sides.each_mut().map(DemoCluster::stop).into_iter().collect()
    }

    /// Carries out an action.
    ///
    /// # Errors
    /// The reason why the action is impossible now.
    pub(super) fn act(&mut self, action: DemoAction) -> Result<(), &'static str> {
        self.controls = self.controls_after(action)?;
        match action {
            DemoAction::Reset => {
                self.enter(DemoPhase::Resetting);
                return Ok(());
            }
            DemoAction::Heal => self.sides.iter_mut().for_each(DemoCluster::clear_failures),
            DemoAction::Inject(..) | DemoAction::LoggerOff | DemoAction::LoggerOn => {}
        }
        self.events.push_front((self.now_ms(), action.path()));
        self.events.truncate(EVENTS_MAX);
        self.apply_controls().map_err(|error| {
            self.error = Some(error);
            "the action has failed; see the terminal"
        })
    }

    fn controls_after(&self, action: DemoAction) -> Result<DemoControls, &'static str> {
        if !self.is_running() {
            return Err("the clusters are starting; try again when they are ready");
        }
        let controls = self.controls.after(action)?;
        let restarts_nodes =
            action == DemoAction::Reset || (action == DemoAction::Heal && self.failure().is_some());
        if controls != self.controls || restarts_nodes { Ok(controls) } else { Err("nothing would change") }
    }

    fn apply_controls(&mut self) -> io::Result<()> {
        self.sides.iter_mut().try_for_each(|side| side.apply(self.controls))
    }

    fn failure(&self) -> Option<String> {
        self.sides.iter().find_map(DemoCluster::failure)
    }

    fn enter(&mut self, phase: DemoPhase) {
        (self.phase, self.phase_began) = (phase, Instant::now());
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.phase_began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Everything that the page shows.
    pub(super) fn to_json(&self) -> Value {
        let possible = DemoAction::all().filter(|action| self.controls_after(*action).is_ok());
        json!({
            "phase": self.phase,
            "now_ms": self.now_ms(),
            "history_s": HISTORY_SPAN.as_secs(),
            "settle_s": SETTLE_TIME.as_secs(),
            "waiting_max": WAITING_MAX,
            "faults": self.controls.faults,
            "is_logger_off": self.controls.is_logger_off,
            "actions": possible.map(DemoAction::path).collect::<Value>(),
            "events": self.events,
            "sides": self.sides.each_ref().map(DemoCluster::to_json),
        })
    }
}
