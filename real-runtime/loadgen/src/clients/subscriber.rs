//! The subscriber task: receives messages and checks for loss, duplicates and reordering.

use crate::client::BenchClient;
use crate::plan::Workload;
use crate::run::{BenchRun, RunPhase};
use crate::stamp::PayloadHeader;
use broker_core::codec::packet::Publish;
use futures_util::future::{Either, select};
use quorate_ledger::ArrivalOrder;
use quorate_node::mqtt_client;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::time::sleep;

/// How long a subscriber with a persistent session stays connected before it disconnects for
/// `OFFLINE_TIME`.
const ONLINE_TIME: Duration = Duration::from_secs(2);
const OFFLINE_TIME: Duration = Duration::from_millis(500);
/// Maximum number of tracked gaps per publisher. Beyond it, the oldest gap counts as permanently lost.
const GAPS_MAX: usize = 1_000;

pub(crate) struct Subscriber<'a> {
    run: &'a BenchRun,
    index: u32,
    /// The highest sequence number received from each publisher.
    newest: HashMap<u32, u64>,
    session: mqtt_client::Subscriber,
    /// When the subscriber last reconnected. The latency of older messages counts from this time.
    reconnected_at: u64,
}

impl<'a> Subscriber<'a> {
    pub(crate) fn new(run: &'a BenchRun, index: u32) -> Self {
        Subscriber {
            run,
            index,
            newest: HashMap::new(),
            session: mqtt_client::Subscriber::default(),
            reconnected_at: 0,
        }
    }

    /// Receives messages until the run is over, then disconnects.
    pub(crate) async fn receive_until_finished(mut self, mut client: BenchClient) -> io::Result<()> {
        self.receive_until(&mut client, self.run.until(RunPhase::Finished)).await?;
        client.disconnect().await
    }

    /// Receives messages until the run is over, periodically disconnecting and resuming the
    /// session. The subscribers' disconnects are staggered.
    pub(crate) async fn run_with_reconnects(mut self, mut client: BenchClient) -> io::Result<()> {
        let run = self.run;
        self.receive_until(&mut client, run.until(RunPhase::Publishing)).await?;
        let mut online = ONLINE_TIME * (self.index + 1) / run.plan.subscribers;
        for attempt in 1.. {
            let end = async {
                select(pin!(sleep(online)), pin!(run.until(RunPhase::Draining))).await;
            };
            self.receive_until(&mut client, end).await?;
            if run.stage() != RunPhase::Publishing {
                break;
            }
            client.disconnect().await?;
            sleep(OFFLINE_TIME).await;
            self.reconnected_at = run.now();
            let endpoint = run.subscriber_endpoint(self.index, attempt);
            client = BenchClient::connect(endpoint, run.subscriber_id(self.index), false).await?;
            if !client.session_present() {
                return Err(io::Error::other(
                    "a persistent session was lost on reconnect (Session Present is 0); the broker must keep \
                     sessions, and all addresses must belong to one cluster",
                ));
            }
            run.stats.borrow_mut().reconnects += 1;
            online = ONLINE_TIME;
        }
        self.receive_until_finished(client).await
    }

    /// Receives and acknowledges messages until `end` completes.
    async fn receive_until(
        &mut self,
        client: &mut BenchClient,
        end: impl Future<Output = ()>,
    ) -> io::Result<()> {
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
                client.acknowledge(&packet);
                if let Some(publish) = self.session.receive(&packet) {
                    self.record(publish, now)?;
                }
            }
            if client.queued_bytes() > 0 {
                client.send().await?;
            }
        }
    }

    fn record(&mut self, publish: &Publish, now: u64) -> io::Result<()> {
        let run = self.run;
        let stamp = PayloadHeader::of(&publish.payload).filter(|stamp| stamp.publisher < run.plan.publishers);
        let Some(PayloadHeader { publisher, sequence, due }) = stamp else {
            return Err(io::Error::other(format!(
                "received a message on {} that this run did not publish",
                publish.topic
            )));
        };
        let is_shared = run.plan.workload == Workload::Shared;
        let mut received = run.received[if is_shared { 0 } else { self.index as usize }].borrow_mut();
        let arrivals = match received.entry(publisher) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                run.unconfirmed_streams.set(run.unconfirmed_streams.get().saturating_sub(1));
                new.insert(Default::default())
            }
        };
        if stamp.is_some_and(PayloadHeader::is_probe) {
            return Ok(());
        }
        let mut stats = run.stats.borrow_mut();
        let end_before = arrivals.end();
        let arrival = arrivals.receive(sequence);
        if arrival == ArrivalOrder::Newest {
            stats.forgotten += arrivals.forget_old_gaps(GAPS_MAX);
        }
        let newest = self.newest.entry(publisher).or_default();
        match arrival {
            ArrivalOrder::Duplicate => {
                stats.duplicates += 1;
                return Ok(());
            }
            _ if sequence < *newest => stats.reordered += 1,
            _ => *newest = sequence,
        }
        stats.deliver(due, due.max(self.reconnected_at), now);
        // Count the deliveries that earn the publisher new send credit. Skipped sequence numbers
        // count as lost and earn credit too, except in a shared subscription, where they may still
        // be in flight to another member.
        let settled = if is_shared { 1 } else { arrivals.end() - end_before };
        run.settle(publisher, settled);
        Ok(())
    }
}
