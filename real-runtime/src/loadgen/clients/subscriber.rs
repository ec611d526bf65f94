//! The subscriber task: receives messages and checks for loss, duplicates and reordering.

use crate::loadgen::client::BenchClient;
use crate::loadgen::plan::Workload;
use crate::loadgen::run::arrivals::Arrival;
use crate::loadgen::run::{Run, Stage};
use crate::loadgen::stamp::Stamp;
use broker_core::codec::packet::{Ack, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use futures_util::future::{Either, select};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::time::sleep;

/// How long a subscriber with a persistent session stays connected. `AWAY` is its time offline.
const STAY: Duration = Duration::from_secs(2);
const AWAY: Duration = Duration::from_millis(500);

pub(crate) struct Subscriber<'a> {
    run: &'a Run,
    index: u32,
    /// The highest sequence number received from each publisher.
    newest: HashMap<u32, u64>,
    /// The packet identifiers of QoS 2 messages that await PUBREL. The broker may resend these
    /// messages.
    unreleased: HashSet<PacketId>,
    /// When the subscriber last reconnected. The latency of older messages counts from this time.
    back_at: u64,
}

impl<'a> Subscriber<'a> {
    pub(crate) fn new(run: &'a Run, index: u32) -> Self {
        Subscriber { run, index, newest: HashMap::new(), unreleased: HashSet::new(), back_at: 0 }
    }

    /// Receives messages until the run is over, then disconnects.
    pub(crate) async fn stay(mut self, mut client: BenchClient) -> io::Result<()> {
        self.listen(&mut client, self.run.until(Stage::Over)).await?;
        client.leave().await
    }

    /// Receives messages until the run is over, periodically disconnecting and resuming the
    /// session. The subscribers' disconnects are staggered.
    pub(crate) async fn run_with_reconnects(mut self, mut client: BenchClient) -> io::Result<()> {
        let run = self.run;
        self.listen(&mut client, run.until(Stage::Flowing)).await?;
        let mut stay = STAY * (self.index + 1) / run.plan.subscribers;
        for time in 1.. {
            let end = async {
                select(pin!(sleep(stay)), pin!(run.until(Stage::Ending))).await;
            };
            self.listen(&mut client, end).await?;
            if run.stage() != Stage::Flowing {
                break;
            }
            client.leave().await?;
            sleep(AWAY).await;
            self.back_at = run.now();
            let door = run.subscriber_endpoint(self.index, time);
            client = BenchClient::connect(door, run.subscriber(self.index), false).await?;
            if !client.had_session() {
                return Err(io::Error::other(
                    "the session is lost; let the broker keep sessions, and give only addresses of one cluster",
                ));
            }
            run.tally.borrow_mut().returns += 1;
            stay = STAY;
        }
        self.stay(client).await
    }

    /// Receives and acknowledges messages until `end` completes.
    async fn listen(&mut self, client: &mut BenchClient, end: impl Future<Output = ()>) -> io::Result<()> {
        let mut end = pin!(end);
        let mut packets = Vec::new();
        loop {
            // Poll `end` first, so that a socket that is always readable cannot starve it.
            match select(end.as_mut(), pin!(client.receive(&mut packets))).await {
                Either::Left(_) => return Ok(()),
                Either::Right((received, _)) => received?,
            }
            let now = self.run.now();
            for packet in packets.drain(..) {
                if let Some(answer) = self.hear(packet, now)? {
                    client.queue(&answer);
                }
            }
            if client.queued_bytes() > 0 {
                client.send().await?;
            }
        }
    }

    /// Handles a packet and returns the acknowledgement to send, if any.
    fn hear(&mut self, packet: Packet, now: u64) -> io::Result<Option<Packet>> {
        Ok(match packet {
            Packet::Publish(publish) => {
                let answer = publish.id.map(|id| match publish.qos {
                    QoS::ExactlyOnce => Packet::PubRec(Ack::new(id, ReasonCode::Success)),
                    _ => Packet::PubAck(Ack::new(id, ReasonCode::Success)),
                });
                let is_known = publish.qos == QoS::ExactlyOnce
                    && publish.id.is_some_and(|id| !self.unreleased.insert(id));
                if !is_known {
                    self.count(&publish, now)?;
                }
                answer
            }
            Packet::PubRel(ack) => {
                self.unreleased.remove(&ack.id);
                Some(Packet::PubComp(Ack::new(ack.id, ReasonCode::Success)))
            }
            _ => None,
        })
    }

    fn count(&mut self, publish: &Publish, now: u64) -> io::Result<()> {
        let run = self.run;
        let stamp = Stamp::of(&publish.payload).filter(|stamp| stamp.publisher < run.plan.publishers);
        let Some(Stamp { publisher, sequence, due }) = stamp else {
            return Err(io::Error::other(format!(
                "a message on {} is not what was published",
                publish.topic
            )));
        };
        let is_shared = run.plan.workload == Workload::Shared;
        let mut heard = run.heard[if is_shared { 0 } else { self.index as usize }].borrow_mut();
        let arrivals = match heard.entry(publisher) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                run.unheard.set(run.unheard.get().saturating_sub(1));
                new.insert(Default::default())
            }
        };
        if stamp.is_some_and(Stamp::is_probe) {
            return Ok(());
        }
        let mut tally = run.tally.borrow_mut();
        let arrival = arrivals.take(sequence);
        let newest = self.newest.entry(publisher).or_default();
        match arrival {
            Arrival::Again => {
                tally.doubled += 1;
                return Ok(());
            }
            _ if sequence < *newest => tally.reordered += 1,
            _ => *newest = sequence,
        }
        tally.deliver(due, due.max(self.back_at), now);
        // Members of a shared subscription progress at different speeds, so a skipped sequence
        // number may still be in flight to another member.
        let settled = match arrival {
            _ if is_shared => 1,
            Arrival::Next(passed) => passed,
            _ => 0,
        };
        run.settle(publisher, settled);
        Ok(())
    }
}
