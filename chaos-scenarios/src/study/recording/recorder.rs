//! Runs a recording: counts messages until the deadline or a signal, reconnects, and shows progress.
//!
//! The recorded time of a connection runs from its SUBACK to its last packet. Frequent pings keep that packet
//! recent, so an outage is left out of the rates even if it is detected late.

use super::target::RecordingTarget;
use super::traffic::RecordedTraffic;
use crate::run::connection::BrokerConnection;
use broker_core::codec::{Packet, Version};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_common::escape::plain;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How often the deadline and signals are checked while the broker is silent.
const TICK: Duration = Duration::from_millis(100);
/// The interval between pings, and between attempts to reconnect.
const INTERVAL: Duration = Duration::from_secs(1);
/// The limit for a handshake, and for the silence of a connection.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the last ping may take at the end of the recording.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Without a terminal, the interval between progress lines doubles up to this limit.
const LINE_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Shows the progress of a recording, and can end it early.
pub(crate) struct RecordingObserver {
    /// A bar with one step for each second. If it is hidden, `note` receives the progress.
    pub bar: ProgressBar,
    /// Whether the recording may continue.
    pub goes_on: fn() -> bool,
    /// Receives a line for the user.
    pub note: fn(&str),
}

struct TrafficRecorder<'a> {
    target: &'a RecordingTarget,
    duration: Duration,
    /// The time of the first SUBACK, or of the first attempt to connect until then.
    started: Instant,
    traffic: RecordedTraffic,
    observer: RecordingObserver,
    /// The time of the next progress line, relative to `started`.
    next_line: Duration,
}

/// Records for `duration`, or until `observer` ends the recording.
///
/// # Errors
/// If the first connection fails. Later failures are reported and retried.
pub(super) fn record(
    target: &RecordingTarget,
    duration: Duration,
    observer: RecordingObserver,
) -> Result<RecordedTraffic, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    observer
        .bar
        .set_style(ProgressStyle::with_template("{bar:30} {msg}").expect("the template is well formed"));
    let (started, traffic) = (Instant::now(), RecordedTraffic::default());
    let mut recorder = TrafficRecorder { target, duration, started, traffic, observer, next_line: INTERVAL };
    let result = runtime.block_on(recorder.run());
    // Do not wait for a pending name lookup.
    runtime.shutdown_background();
    recorder.observer.bar.finish_and_clear();
    result.map(|()| recorder.traffic)
}

impl TrafficRecorder<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let address = &self.target.address;
        let mut connection = self.connect().await.map_err(|why| format!("cannot record {address}: {why}"))?;
        self.started = Instant::now();
        let version = if connection.version() == Version::V5 { "5.0" } else { "3.1.1" };
        let seconds = self.duration.as_secs();
        self.print(&format!("recording {address} with MQTT {version} for {seconds} s; Ctrl-C ends early"));
        while let Err(mut failure) = self.listen(&mut connection).await {
            self.traffic.lost_connections += 1;
            self.print(&format!("lost the connection: {failure}; reconnecting"));
            self.observer.bar.set_message("reconnecting");
            connection = loop {
                if self.is_over() {
                    return Ok(());
                }
                sleep(INTERVAL).await;
                match self.connect().await {
                    Ok(connection) => break connection,
                    Err(why) if why == failure || self.is_over() => {}
                    Err(why) => {
                        self.print(&format!("cannot reconnect yet: {why}"));
                        failure = why;
                    }
                }
            };
            self.print("reconnected; the gap does not count towards the rates");
        }
        // The recording is complete, and closing the socket ends the session too.
        let _ = timeout(TICK, connection.close()).await;
        Ok(())
    }

    fn is_over(&self) -> bool {
        !(self.observer.goes_on)() || self.traffic.connections > 0 && self.started.elapsed() >= self.duration
    }

    async fn connect(&mut self) -> Result<BrokerConnection, String> {
        let (mut opening, began) = (Box::pin(self.target.open()), Instant::now());
        while !self.is_over() {
            match timeout(TICK, &mut opening).await {
                Ok(result) => {
                    let (connection, granted_qos) = result?;
                    self.traffic.qos_shortfall = self.traffic.qos_shortfall.max(2 - granted_qos);
                    return Ok(connection);
                }
                Err(_) if began.elapsed() > TIMEOUT => return Err(no_response()),
                Err(_) => {}
            }
        }
        Err("interrupted before the broker responded".to_owned())
    }

    /// Counts messages until the recording is over or the connection is lost.
    async fn listen(&mut self, connection: &mut BrokerConnection) -> Result<(), String> {
        let shows_retain = connection.version() == Version::V5;
        self.traffic.connections += 1;
        self.traffic.hides_retain |= !shows_retain;
        let (subscribed, earlier_s) = (Instant::now(), self.traffic.seconds);
        let (mut last_packet, mut last_ping, mut unanswered_pings) = (subscribed, subscribed, 0_u32);
        let mut ended: Option<Instant> = None;
        while ended.is_none_or(|at| unanswered_pings > 0 && at.elapsed() < DRAIN_TIMEOUT) {
            if ended.is_none() && (self.is_over() || last_ping.elapsed() >= INTERVAL) {
                connection.queue(&Packet::PingReq);
                (last_ping, unanswered_pings) = (Instant::now(), unanswered_pings + 1);
                ended = self.is_over().then_some(last_ping);
                self.show_progress();
            }
            let packet = match timeout(TICK, connection.receive()).await {
                Ok(packet) => packet.map_err(|error| error.to_string())?,
                Err(_) if last_packet.elapsed() > TIMEOUT => return Err(no_response()),
                Err(_) => continue,
            };
            last_packet = Instant::now();
            self.traffic.seconds = earlier_s + (last_packet - subscribed).as_secs_f64();
            match packet {
                Packet::PingResp => unanswered_pings = unanswered_pings.saturating_sub(1),
                // DUP marks a repeated delivery [MQTT-3.3.1-3]. In 3.1.1, RETAIN marks a stored message.
                Packet::Publish(message) if !message.dup && (shows_retain || !message.retain) => {
                    self.traffic.count(
                        &message.topic,
                        message.qos as u8,
                        message.retain,
                        message.payload.len(),
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn show_progress(&mut self) {
        let elapsed = self.started.elapsed();
        let status = format!("{} of {} s: {}", elapsed.as_secs(), self.duration.as_secs(), self.traffic);
        if !self.observer.bar.is_hidden() {
            self.observer.bar.set_position(elapsed.as_secs());
            self.observer.bar.set_message(status);
        } else if elapsed >= self.next_line {
            self.next_line = elapsed + elapsed.min(LINE_INTERVAL_MAX);
            self.print(&status);
        }
    }

    fn print(&self, line: &str) {
        self.observer.bar.suspend(|| (self.observer.note)(&plain(line)));
    }
}

fn no_response() -> String {
    format!("the broker did not respond for {} s", TIMEOUT.as_secs())
}
