//! The clients of the year. They use MQTT 5.0, whose sessions and messages can expire.

use super::history::{ProbedOperation, SoakHistory};
use super::nodes::USER;
use crate::experiments::retry::retry;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{QoS, Version};
use quorate_ledger::{Reading, SubscriberLog, Subscription};
use quorate_loadgen::{BenchClient, ClientEvent, ClientTiming, Endpoint, WorkloadClient};
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The number of readings of a visitor, each on a new topic.
pub(super) const VISITOR_READINGS: usize = 8;
/// A visitor leaves a session and a retained message behind, which expire after this time. It is real time,
/// because a running node measures ages with its monotonic clock.
pub(super) const VISITOR_EXPIRY_S: u32 = 3;
pub(super) const NEVER_S: u32 = u32::MAX;
const PAYLOAD_BYTES: usize = 200;
/// The pause between a sensor's readings, and after a failed attempt.
const INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const TIMING: ClientTiming =
    ClientTiming { ack_timeout: Some(RESPONSE_TIMEOUT), ..ClientTiming::new(RESPONSE_TIMEOUT, INTERVAL) };
/// The time for which a step repeats a failing request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that all clients share.
pub(super) struct ClientContext {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) history: RefCell<SoakHistory>,
    password: Password,
    started: Instant,
    identifiers: Cell<u64>,
}

/// A durable session.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) id: String,
    pub(super) node: usize,
    pub(super) expiry_s: u32,
}

/// A PUBLISH with QoS 1, and its index in the ledger if it has one.
pub(super) type Message = (Publish, Option<usize>);

impl ClientContext {
    pub(super) fn new(endpoints: Vec<Endpoint>, password: Password) -> Self {
        let (history, identifiers) = Default::default();
        ClientContext { endpoints, history, password, started: Instant::now(), identifiers }
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn log(&self, client: &str, node: usize, error: &impl Display) {
        self.history.borrow_mut().log +=
            &format!("{:.1?} {client} at node {}: {error}\n", self.now(), node + 1);
    }

    /// Records a violation, and shows it at once.
    pub(super) fn report(&self, finding: String) {
        eprintln!("{:6.1} s  violated: {finding}", self.now().as_secs_f64());
        self.history.borrow_mut().findings.push(finding);
    }

    /// A session with an identifier that no client has used.
    pub(super) fn new_session(&self, role: &str, node: usize, expiry_s: u32) -> Session {
        let number = self.identifiers.replace(self.identifiers.get() + 1);
        Session { id: format!("{role}-{number}"), node, expiry_s }
    }

    fn connect_packet(&self, session: &Session) -> Connect {
        let mut connect = Connect::new(Version::V5, session.id.clone());
        (connect.clean_start, connect.keep_alive_s) = (session.expiry_s == 0, 0);
        (connect.user_name, connect.password) = (Some(USER.into()), Some(self.password.clone()));
        connect.properties.session_expiry_s = Some(session.expiry_s);
        connect
    }

    async fn connect(&self, session: &Session) -> io::Result<BenchClient> {
        let connect = BenchClient::connect_with(&self.endpoints[session.node], self.connect_packet(session));
        timeout(RESPONSE_TIMEOUT, connect).await?
    }

    /// A client that stays connected to the node of `session`.
    fn client(&self, session: &Session) -> WorkloadClient {
        WorkloadClient::new(self.connect_packet(session), self.endpoints.clone(), session.node, TIMING)
    }

    /// Connects, runs `work` and disconnects. Repeats that after a failure, as a device would.
    pub(super) async fn with_connection<T>(
        &self,
        session: &Session,
        work: impl AsyncFn(&mut BenchClient) -> io::Result<T>,
    ) -> io::Result<T> {
        let attempt = async || {
            let mut client = self.connect(session).await?;
            let result = timeout(RESPONSE_TIMEOUT, work(&mut client)).await??;
            client.disconnect().await.map(|()| result)
        };
        let log = |error: &io::Error| self.log(&session.id, session.node, error);
        retry(RETRY_TIMEOUT, INTERVAL, async || attempt().await.inspect_err(log)).await
    }

    /// Creates `session` with one subscription, and returns its index in the ledger.
    pub(super) async fn subscribe(&self, session: &Session, filter: &str) -> io::Result<usize> {
        let filter = format!("{USER}/{filter}");
        self.with_connection(session, async |client| client.subscribe(&filter, QoS::AtLeastOnce).await)
            .await?;
        let (name, subscriptions) = (session.id.clone(), vec![Subscription::granted(filter, 1, self.now())]);
        let consumers = &mut self.history.borrow_mut().readings.consumers;
        consumers.push(SubscriberLog { name, is_durable: true, subscriptions, ..SubscriberLog::default() });
        Ok(consumers.len() - 1)
    }

    /// Enters a new reading into the ledger.
    pub(super) fn reading(&self, publisher: &Session, topic: &str) -> Message {
        let (topic, published) =
            (format!("{USER}/{topic}"), &mut self.history.borrow_mut().readings.published);
        let (index, publisher, topics) = (published.len(), publisher.id.clone(), vec![(0, topic.clone())]);
        published.push(Reading { publisher, topics, qos: 1, sent_at: self.now(), ..Reading::default() });
        (Publish::new(topic, payload(index)), Some(index))
    }

    /// Publishes `messages` at once, and waits for their acknowledgements.
    pub(super) async fn publish(&self, client: &mut BenchClient, messages: &[Message]) -> io::Result<()> {
        let publishes = messages.iter().map(|(it, _)| Publish { qos: QoS::AtLeastOnce, ..it.clone() });
        let record = |message: usize| self.record_acknowledgement(messages[message].1);
        client.publish_all(publishes, u16::MAX, RESPONSE_TIMEOUT, record).await
    }

    /// Runs a device that appears once, with its own identifier, subscription and topics.
    pub(super) async fn visit(&self, node: usize) -> io::Result<()> {
        let session = self.new_session("visitor", node, VISITOR_EXPIRY_S);
        let work = async |client: &mut BenchClient| {
            let id = &session.id;
            client.subscribe(&format!("{USER}/{id}/settings"), QoS::AtLeastOnce).await?;
            let mut state = Publish::new(format!("{USER}/{id}/state"), "online");
            (state.retain, state.properties.message_expiry_s) = (true, Some(VISITOR_EXPIRY_S));
            let reading = |number| self.reading(&session, &format!("visitors/readings/{id}/{number}"));
            let messages: Vec<_> = (0..VISITOR_READINGS).map(reading).chain([(state, None)]).collect();
            self.publish(client, &messages).await
        };
        self.with_connection(&session, work).await
    }

    fn record_acknowledgement(&self, reading: Option<usize>) {
        if let Some(index) = reading {
            self.history.borrow_mut().readings.published[index].is_acknowledged = true;
        }
    }

    fn record_success(&self, service: ProbedOperation) {
        self.history.borrow_mut().successes.entry(service).or_default().push(self.now());
    }

    fn record_delivery(&self, consumer: usize, publish: &Publish) -> Option<()> {
        let readings = &mut self.history.borrow_mut().readings;
        let index: usize = str::from_utf8(&publish.payload).ok()?.trim_end().parse().ok()?;
        let is_intact = publish.qos == QoS::AtLeastOnce
            && *readings.published.get(index)?.topics[0].1 == *publish.topic
            && publish.payload == payload(index);
        is_intact.then(|| _ = readings.consumers[consumer].received.insert(index))
    }
}

/// Connects new clean sessions to `node`, until its task is aborted.
pub(super) async fn run_probe(context: Rc<ClientContext>, node: usize) {
    loop {
        let session = context.new_session("probe", node, 0);
        match async { context.connect(&session).await?.disconnect().await }.await {
            Ok(()) => context.record_success(ProbedOperation::Connect(node)),
            Err(error) => context.log(&session.id, node, &error),
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Publishes readings at `node`, until its task is aborted.
pub(super) async fn run_sensor(context: Rc<ClientContext>, node: usize) {
    let session = context.new_session("sensor", node, NEVER_S);
    let mut client = context.client(&session);
    // The time of the next reading, or the ledger's index of the reading in flight.
    let (mut due, mut in_flight) = (Some(Instant::now()), None);
    loop {
        match client.next_event(due).await {
            ClientEvent::Timer => {
                // The rooms are spread over the shards.
                let topic = format!("room-{}/readings/{}", context.now().as_secs() % 32, session.id);
                let (reading, index) = context.reading(&session, &topic);
                client.publish(Publish { qos: QoS::AtLeastOnce, ..reading });
                (due, in_flight) = (None, index);
            }
            ClientEvent::Acknowledged { .. } => {
                context.record_acknowledgement(in_flight.take());
                context.record_success(ProbedOperation::Publish(node));
                due = Some(Instant::now() + INTERVAL);
            }
            ClientEvent::ConnectFailed(error) | ClientEvent::Disconnected(error) => {
                context.log(&session.id, node, &error);
            }
            _ => {}
        }
    }
}

/// Resumes `session` and receives its messages, until its task is aborted.
pub(super) async fn run_subscriber(context: Rc<ClientContext>, session: Session, consumer: usize) {
    let mut client = context.client(&session);
    loop {
        match client.next_event(None).await {
            ClientEvent::Connected { session_present: false } => {
                context.report(format!("the session of {} was lost", session.id));
            }
            ClientEvent::Message(message) => match context.record_delivery(consumer, &message) {
                Some(()) => context.record_success(ProbedOperation::Deliver(session.node)),
                None => context.report(format!("a message on {} is corrupt", message.topic)),
            },
            ClientEvent::ConnectFailed(error) | ClientEvent::Disconnected(error) => {
                context.log(&session.id, session.node, &error);
            }
            _ => {}
        }
    }
}

fn payload(index: usize) -> String {
    format!("{index:<PAYLOAD_BYTES$}")
}
