//! Publishes numbered sensor readings, and verifies their delivery with the outcome ledger.

use broker_core::codec::QoS;
use broker_core::codec::packet::Publish;
use bytestring::ByteString;
use futures_util::future::try_join_all;
use quorate_ledger::{ArrivalOrder, SequenceTracker};
use quorate_loadgen::client::within;
use quorate_loadgen::stamp::PayloadHeader;
use quorate_loadgen::{BenchClient, Endpoint};
use std::io;
use std::time::Duration;

const ROOMS: u32 = 50;
const SENSORS: u32 = 1_000;
/// The number of publishers. It divides [`SENSORS`], so all readings of a sensor use one connection.
const PUBLISHERS: u32 = 4;
/// Unacknowledged messages per publisher, within the default `limits.receive_max`.
const WINDOW: u16 = 512;
/// The number of readings between two progress lines.
const PROGRESS_STEP: u32 = 1_000_000;
const SUBSCRIBER_ID: &str = "logger";
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The number and the size of the readings.
#[derive(Clone, Copy)]
pub(super) struct BacklogLoad {
    pub(super) messages: u32,
    pub(super) payload_bytes: usize,
}

/// Creates the subscriber's durable session, and disconnects.
pub(super) async fn subscribe(endpoint: &Endpoint) -> io::Result<()> {
    let mut client = BenchClient::connect(endpoint, SUBSCRIBER_ID.to_owned(), false).await?;
    unless_stalled(client.subscribe("lab/#", QoS::AtLeastOnce)).await?;
    client.disconnect().await
}

/// Publishes the readings, and waits for all acknowledgements.
pub(super) async fn publish(endpoints: &[Endpoint], load: BacklogLoad) -> io::Result<()> {
    let publishers = (0..PUBLISHERS).zip(endpoints.iter().cycle());
    try_join_all(publishers.map(|(index, endpoint)| run_publisher(endpoint, index, load))).await.map(drop)
}

async fn run_publisher(
    endpoint: &Endpoint,
    index: u32,
    BacklogLoad { messages, payload_bytes }: BacklogLoad,
) -> io::Result<()> {
    let mut client = BenchClient::connect(endpoint, format!("sensors-{index}"), true).await?;
    let topics = topics();
    let readings = (index..messages).step_by(PUBLISHERS as usize).map(|number| {
        if number > 0 && number.is_multiple_of(PROGRESS_STEP) {
            eprintln!("  {number} of {messages} published");
        }
        Publish { qos: QoS::AtLeastOnce, ..reading(&topics, number, payload_bytes) }
    });
    client.publish_all(readings, WINDOW, STALL_TIMEOUT, drop).await?;
    client.disconnect().await
}

/// Resumes the session. Fails unless all readings arrive intact, and in order for each topic.
pub(super) async fn drain(
    endpoint: &Endpoint,
    BacklogLoad { messages, payload_bytes }: BacklogLoad,
) -> io::Result<()> {
    let mut client = BenchClient::connect(endpoint, SUBSCRIBER_ID.to_owned(), false).await?;
    if !client.session_present() {
        return Err(io::Error::other("the subscriber's session was lost"));
    }
    let mut verifier = ReadingVerifier::new(payload_bytes);
    while verifier.arrived < messages {
        unless_stalled(client.receive_messages(|reading| verifier.record(reading))).await.map_err(
            |error| {
                io::Error::other(format!("only {} of {messages} readings arrived: {error}", verifier.arrived))
            },
        )?;
    }
    verifier.check_complete(messages)?;
    eprintln!("all {messages} readings arrived in order, with {} duplicates", verifier.duplicates);
    client.disconnect().await
}

/// Fails if `step` takes longer than [`STALL_TIMEOUT`].
pub(super) async fn unless_stalled<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    within(STALL_TIMEOUT, step).await
}

fn topics() -> Vec<ByteString> {
    (0..SENSORS).map(|sensor| format!("lab/room{}/sensor/{sensor}", sensor % ROOMS).into()).collect()
}

/// The reading with the overall index `number`. The sensors publish round-robin.
fn reading(topics: &[ByteString], number: u32, payload_bytes: usize) -> Publish {
    let stamp = PayloadHeader { publisher: number % SENSORS, sequence: (number / SENSORS).into(), due: 0 };
    Publish::new(topics[stamp.publisher as usize].clone(), stamp.payload(payload_bytes))
}

struct ReadingVerifier {
    payload_bytes: usize,
    topics: Vec<ByteString>,
    /// The received readings of each sensor.
    received: Vec<SequenceTracker>,
    arrived: u32,
    /// Redeliveries, which QoS 1 allows.
    duplicates: u64,
}

impl ReadingVerifier {
    fn new(payload_bytes: usize) -> Self {
        let received = vec![SequenceTracker::default(); SENSORS as usize];
        ReadingVerifier { payload_bytes, topics: topics(), received, arrived: 0, duplicates: 0 }
    }

    fn record(&mut self, Publish { topic, payload, .. }: &Publish) -> io::Result<()> {
        let is_intact = |stamp: &PayloadHeader| {
            self.topics.get(stamp.publisher as usize) == Some(topic)
                && *payload == PayloadHeader { due: 0, ..*stamp }.payload(self.payload_bytes)
        };
        let Some(PayloadHeader { publisher, sequence, .. }) = PayloadHeader::of(payload).filter(is_intact)
        else {
            return Err(io::Error::other(format!("a reading on {topic} is corrupt")));
        };
        let received = &mut self.received[publisher as usize];
        if let Some(gap) = received.missing(0..sequence).next() {
            return Err(io::Error::other(format!(
                "reading {} on {topic} was lost or reordered: reading {sequence} arrived instead",
                gap.start
            )));
        }
        match received.receive(sequence) {
            ArrivalOrder::Duplicate => self.duplicates += 1,
            ArrivalOrder::Newest | ArrivalOrder::Late => self.arrived += 1,
        }
        Ok(())
    }

    /// Fails unless each of the first `messages` readings has arrived.
    fn check_complete(&self, messages: u32) -> io::Result<()> {
        for (sensor, (topic, received)) in (0..).zip(self.topics.iter().zip(&self.received)) {
            let acknowledged = messages.saturating_sub(sensor).div_ceil(SENSORS);
            if let Some(gap) = received.missing(0..acknowledged.into()).next() {
                return Err(io::Error::other(format!("reading {} on {topic} was lost", gap.start)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{ReadingVerifier, SENSORS, reading, topics};

    #[test]
    fn duplicates_are_counted_and_gaps_and_corruption_are_errors() {
        let (topics, mut verifier) = (topics(), ReadingVerifier::new(200));
        for number in [1, 0, SENSORS, 0] {
            verifier.record(&reading(&topics, number, 200)).expect("each topic is in order");
        }
        assert_eq!((verifier.arrived, verifier.duplicates), (3, 1));
        verifier.check_complete(2).expect("the first two readings have arrived");
        let lost = verifier.check_complete(3).expect_err("the third reading is missing");
        assert_eq!(lost.to_string(), "reading 0 on lab/room2/sensor/2 was lost");
        let gap = verifier.record(&reading(&topics, 3 * SENSORS, 200)).expect_err("a reading is missing");
        assert!(gap.to_string().starts_with("reading 2 on lab/room0/sensor/0 was lost"), "{gap}");
        let mut truncated = reading(&topics, 2, 200);
        truncated.payload.truncate(100);
        assert!(verifier.record(&truncated).is_err());
    }
}
