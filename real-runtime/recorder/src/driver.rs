//! The recorder's event loop: connects the session to a socket, the writer, a timer and the signals.

use crate::connection::BrokerConnection;
use crate::database::Database;
use crate::failover::{ConnectOutcome, FailoverState};
use crate::login::{BrokerUrl, Login};
use crate::record::wall_ms;
use crate::session::{CloseReason, RESPONSE_TIMEOUT, RecorderSession, UserNotice};
use crate::status::{self, WarningLimiter};
use crate::writer::WriterHandle;
use broker_core::codec::packet::Connect;
use broker_core::codec::{DecodeError, ReasonCode, Version};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_node::os::shutdown::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use quorate_node::transport::Stream;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

const TICK: Duration = Duration::from_millis(500);
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `--setup-only` tries to subscribe.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a new recorder tolerates refusals, because a new user or rule reaches the nodes one by one.
const REFUSAL_GRACE: Duration = Duration::from_secs(2);

/// The settings of one run.
pub struct RecorderOptions<'a> {
    /// Valid topic filters; at least one.
    pub filters: BTreeSet<String>,
    /// Replaces the stored client identifier.
    pub client_id: Option<&'a str>,
    /// The age at which readings are deleted.
    pub keep: Option<Duration>,
    /// Whether to stop once the subscriptions are in effect.
    pub setup_only: bool,
    /// Supplies a [checked](Login::check) login before each connection, so that a change needs no restart.
    pub login: &'a dyn Fn() -> Result<Login, Failure>,
}

/// Records until SIGINT or SIGTERM.
///
/// # Errors
/// If the database is damaged or removed, or the broker refuses a recorder that has never subscribed.
pub async fn run_recorder(mut database: Database, options: &RecorderOptions<'_>) -> Result<(), Failure> {
    let login = (options.login)()?;
    let stored = database.begin_session(&options.filters, options.client_id);
    let stored = stored.map_err(|error| error.at(database.path()))?;
    if let Some(keep) = options.keep {
        status::print(&format!("deleting readings that are older than {}", duration::format(keep.as_secs())));
        database.set_retention(keep, wall_ms()).map_err(|error| error.at(database.path()))?;
    }
    let signals = StopSignals::install()
        .map_err(|error| Failure::run(format!("cannot install signal handlers: {error}")))?;
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut driver = RecorderDriver {
        options,
        link: LinkState::dial(&login, &login.brokers[0], Duration::ZERO),
        login,
        failover: FailoverState::new(stored.has_used_v5()),
        session: RecorderSession::new(stored),
        writer: WriterHandle::start(database)?,
        signals,
        ticks,
        started: Instant::now(),
        is_stopping: false,
        refused_at: None,
        warnings: WarningLimiter::default(),
        readings: 0,
        dropped: 0,
        reported: (Duration::ZERO, 0),
    };
    let result = poll_fn(|context| driver.poll(context)).await;
    driver.disconnect().await;
    driver.writer.finish().and(result)?;
    if !options.setup_only {
        status::print(&format!("stopped after storing {}", counted(driver.readings, "reading")));
    }
    Ok(())
}

enum LinkState {
    Dialing(LocalBoxFuture<'static, io::Result<Box<dyn Stream>>>),
    Open(BrokerConnection),
}

impl LinkState {
    fn dial(login: &Login, url: &BrokerUrl, delay: Duration) -> Self {
        let (login, url) = (login.clone(), url.clone());
        LinkState::Dialing(Box::pin(async move {
            sleep(delay).await;
            timeout(RESPONSE_TIMEOUT, login.dial(&url)).await?
        }))
    }
}

#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("cannot connect: {0}")]
    Dial(io::Error),
    #[error("the connection was lost ({})", describe_loss(.0))]
    Lost(#[from] io::Error),
    #[error("the broker sent invalid MQTT ({0}); check the port, and whether it needs mqtts://")]
    Malformed(#[from] DecodeError),
    #[error("the broker answers to MQTT 3.1.1")]
    Probed,
    #[error(transparent)]
    Session(#[from] CloseReason),
}

fn describe_loss(error: &io::Error) -> String {
    if error.kind() == ErrorKind::UnexpectedEof {
        "closed by the broker".to_owned()
    } else {
        error.to_string()
    }
}

struct RecorderDriver<'a> {
    options: &'a RecorderOptions<'a>,
    login: Login,
    link: LinkState,
    failover: FailoverState,
    session: RecorderSession,
    writer: WriterHandle,
    signals: StopSignals,
    ticks: Interval,
    started: Instant,
    is_stopping: bool,
    /// The time of the first refusal.
    refused_at: Option<Duration>,
    warnings: WarningLimiter,
    readings: u64,
    /// The readings that the broker has reported as dropped.
    dropped: u64,
    /// The time of the last status line, and the number of readings then.
    reported: (Duration, u64),
}

impl RecorderDriver<'_> {
    /// Handles all pending events. If the writer has ended, [`WriterHandle::finish`] has the cause.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        let now = self.started.elapsed();
        while self.signals.poll_next(context).is_ready() {
            self.is_stopping = true;
            self.writer.stop_retrying();
        }
        while let Poll::Ready(commit) = self.writer.poll_commit(context) {
            let Some(readings) = commit else { return Poll::Ready(Ok(())) };
            self.readings += readings;
            self.session.on_committed();
        }
        while self.ticks.poll_tick(context).is_ready() {
            self.on_tick(now)?;
        }
        while !self.is_stopping {
            let result = self.poll_link(context, now);
            for notice in std::mem::take(&mut self.session.notices) {
                self.on_notice(now, notice)?;
            }
            let Err(error) = result else { break };
            self.reconnect(now, &error)?;
        }
        let has_writer = self.session.take_batch().is_none_or(|batch| self.writer.submit(batch));
        if !has_writer || self.is_stopping && self.session.is_all_committed() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    fn url(&self) -> &BrokerUrl {
        &self.login.brokers[self.failover.node(self.login.brokers.len())]
    }

    /// Connects, reads and writes until the socket would block.
    fn poll_link(&mut self, context: &mut Context<'_>, now: Duration) -> Result<(), LinkError> {
        // A full session could not read the CONNACK.
        if let LinkState::Dialing(dialing) = &mut self.link
            && !self.session.is_full()
            && let Poll::Ready(stream) = dialing.poll_unpin(context)
        {
            let mut client = BrokerConnection::new(stream.map_err(LinkError::Dial)?, self.failover.version());
            let connect = self.session.on_connected(now, client.version());
            let connect = if self.failover.is_probing() { Connect::new(Version::V3, "") } else { connect };
            client.queue(&self.login.with_credentials(connect));
            self.link = LinkState::Open(client);
        }
        let LinkState::Open(client) = &mut self.link else { return Ok(()) };
        // Read all that has arrived, so that it shares one commit.
        while !self.session.is_full() && client.poll_read(context)?.is_ready() {
            self.session.on_bytes(now);
            let wall_ms = wall_ms();
            while let Some(packet) = client.next_buffered()? {
                if self.failover.is_probing() {
                    return Err(LinkError::Probed);
                }
                self.session.on_packet(now, wall_ms, packet)?;
            }
        }
        self.session.on_tick(now)?;
        self.session.outgoing.drain(..).for_each(|packet| client.queue(&packet));
        match client.poll_flush(context) {
            Poll::Ready(Err(error)) => Err(error.into()),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    fn reconnect(&mut self, now: Duration, error: &LinkError) -> Result<(), Failure> {
        use ReasonCode::{
            BadUserNameOrPassword, ClientIdentifierNotValid, NotAuthorized, UnsupportedProtocolVersion,
        };
        let outcome = match (self.session.accepted_at(), error) {
            (Some(at), _) => ConnectOutcome::Lasted(now - at),
            (None, LinkError::Session(CloseReason::Refused(UnsupportedProtocolVersion))) => {
                ConnectOutcome::UnsupportedVersion
            }
            (None, LinkError::Probed) => ConnectOutcome::Probed,
            (None, LinkError::Lost(_) | LinkError::Malformed(_)) => ConnectOutcome::Unanswered,
            (None, _) => ConnectOutcome::Failed,
        };
        if outcome == ConnectOutcome::UnsupportedVersion {
            self.session.on_v5_refused();
        }
        let problem = format!("{}: {error}", self.url());
        if let LinkError::Session(CloseReason::Refused(
            BadUserNameOrPassword | NotAuthorized | ClientIdentifierNotValid,
        )) = error
        {
            self.on_refusal(
                now,
                format!("{problem}; check the user and password, or repeat the setup with --connection"),
            )?;
        } else if outcome != ConnectOutcome::Probed
            && (outcome != ConnectOutcome::UnsupportedVersion || self.failover.version() == Version::V3)
        {
            self.warnings.warn(format!("{problem}; reconnecting"));
        }
        self.session.on_disconnected();
        match (self.options.login)() {
            Ok(login) => self.login = login,
            Err(failure) => self.warnings.warn(format!("{failure}; using the previous login")),
        }
        let delay = self.failover.advance(outcome, self.login.brokers.len());
        self.link = LinkState::dial(&self.login, self.url(), delay);
        Ok(())
    }

    /// Ends a new recorder, whose options are probably wrong. One that has worked before waits for a repair.
    fn on_refusal(&mut self, now: Duration, problem: String) -> Result<(), Failure> {
        if self.session.stored().recorded_until_ms.is_some() && !self.options.setup_only {
            self.warnings.warn(problem);
        } else if now >= *self.refused_at.get_or_insert(now) + REFUSAL_GRACE {
            return Err(Failure::run(problem));
        }
        Ok(())
    }

    fn on_notice(&mut self, now: Duration, notice: UserNotice) -> Result<(), Failure> {
        let warning = match notice {
            UserNotice::Recording => {
                let verb = if self.options.setup_only { "subscribed to" } else { "recording" };
                let filters = self.options.filters.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                status::print(&format!(
                    "{verb} {filters} at {} as {}",
                    self.url(),
                    self.session.stored().client_id
                ));
                self.is_stopping = self.options.setup_only;
                return Ok(());
            }
            UserNotice::Refused { filter, reason } => {
                let problem = format!(
                    "the broker refused the filter {filter:?} ({reason}); repeat the command with an \
                     explicit --connection FILE, which adds the rule, or allow this user to subscribe to it"
                );
                return self.on_refusal(now, problem);
            }
            UserNotice::NoArrivalTimes(version) => format!(
                "this broker sends no arrival times{}, so readings get the time of their delivery, and \
                 can be stored twice after a reconnect; its own settings decide how many it queues, and \
                 whether they survive its crash",
                if version == Version::V3 { " or properties (MQTT 3.1.1)" } else { "" }
            ),
            UserNotice::ExpiryCapped { seconds } => format!(
                "the broker keeps the session for only {}, so a longer stop loses readings; in Quorate, \
                 raise `limits.session_expiry_max_s`",
                duration::format(seconds.into())
            ),
            UserNotice::SessionLost { from_ms } => format!(
                "the broker has lost the session, so readings of the last {} can be missing; see the \
                 table `gaps`",
                duration::format(
                    u64::try_from(wall_ms().saturating_sub(from_ms)).unwrap_or(0).div_ceil(1_000)
                )
            ),
            UserNotice::QueueFull { dropped } => {
                // Each shard sends a notice, and a repeated warning would be suppressed.
                self.dropped += dropped;
                format!(
                    "the recorder's queue at the broker was full, and has dropped {} in all; see the table `gaps`",
                    counted(self.dropped, "reading")
                )
            }
            UserNotice::Downgraded { filter } => {
                format!("the broker grants only QoS 0 for {filter:?}, so any interruption loses readings")
            }
            UserNotice::Qos0 { topic } => format!(
                "{topic:?} arrives with QoS 0, so any interruption loses its readings; publish with QoS 1. \
                 Quorate queues QoS 0 for a recorder if all members run this version and have disk space"
            ),
        };
        self.warnings.warn(warning);
        Ok(())
    }

    fn on_tick(&mut self, now: Duration) -> Result<(), Failure> {
        if self.options.setup_only && !self.is_stopping && now >= SETUP_TIMEOUT {
            return Err(Failure::run(
                "no broker has accepted the subscription; check the addresses, or pass --broker",
            ));
        }
        let (at, readings) = self.reported;
        if now >= at + status::INTERVAL {
            status::print(&format!(
                "stored {} in the last minute",
                counted(self.readings - readings, "reading")
            ));
            self.reported = (now, self.readings);
        }
        Ok(())
    }

    /// Sends the last acknowledgements. Closing with unread input would discard them in a TCP reset.
    async fn disconnect(&mut self) {
        let (LinkState::Open(client), Some(_)) = (&mut self.link, self.session.accepted_at()) else { return };
        self.session.outgoing.drain(..).for_each(|packet| client.queue(&packet));
        if !matches!(timeout(DISCONNECT_TIMEOUT, client.disconnect()).await, Ok(Ok(()))) {
            status::warn("the broker has not confirmed the disconnect, and may resend the last readings");
        }
    }
}
