//! Checks the invariants on the final state of a run.

use super::shards::number;
use super::world::{ClusterModel, NUMBERS};
use super::{DURABLE, WATCHER};
use broker_core::internal::shard::Op;
use broker_core::time::Duration;
use quorate_testbed::packets::topic_filter;
use std::collections::BTreeMap;

/// The durable sessions with their subscriptions, and the retained messages of single-writer
/// topics.
pub(super) type FinalState = (BTreeMap<String, (u32, Vec<String>)>, BTreeMap<String, u64>);

impl ClusterModel {
    /// The final state, which must not depend on the number of shards or on the injected faults.
    pub(super) fn final_state(&self) -> FinalState {
        let sessions = self.shards.states.iter().flat_map(|state| state.sessions());
        let sessions = sessions.filter(|record| record.durable).map(|record| {
            let filters = record.subscriptions.keys().map(ToString::to_string).collect();
            (record.client_id.to_string(), (record.expiry_s, filters))
        });
        let mut retained = BTreeMap::new();
        for state in &self.shards.states {
            state.retained(&topic_filter("own/#"), self.shards.clock, |message| {
                let clean = message.publisher.starts_with("clean");
                let before = if clean {
                    None
                } else {
                    retained.insert(message.topic.as_str().to_owned(), number(message))
                };
                assert_eq!(before, None, "a topic has one shard");
            });
        }
        (sessions.collect(), retained)
    }

    pub(super) fn check_invariants(&mut self) {
        assert!(
            self.gateways.iter().all(|gateway| !gateway.alive || gateway.is_idle()),
            "everything is answered"
        );
        for state in &self.shards.states {
            assert_eq!(state.outbox_shards().count(), 0, "everything is confirmed");
        }
        self.history.check_invariants(&self.shards.seen, &self.shards.placement);
        self.check_gateways();
        self.check_inbound_ids();
        self.check_wills();
        self.check_own_topics();
        // Advance the clock, so that temporary state expires.
        self.shards.clock = self.shards.clock + Duration::from_secs(100);
        for shard in self.shards.all() {
            self.shards.apply(shard, None, Op::Tick);
        }
        self.shards.check_replicas();
    }

    /// Checks that no shard keeps state for a crashed gateway.
    fn check_gateways(&self) {
        let alive = |id| self.gateways.iter().any(|gateway| gateway.id == id && gateway.alive);
        for state in &self.shards.states {
            let attached = state.sessions().filter(|record| record.client_id != "watcher");
            assert!(
                attached.filter_map(|record| record.gateway).all(alive),
                "sessions of crashed gateways are detached"
            );
            let bound =
                state.session_states().filter(|(_, session_state)| session_state.client_id != "watcher");
            let bound = bound.filter_map(|(_, session_state)| session_state.bound);
            assert!(
                bound.map(|bound| bound.gateway).all(alive),
                "participants of crashed gateways are unbound"
            );
            let dead = self.gateways.iter().filter(|gateway| !gateway.alive);
            assert!(
                dead.map(|gateway| state.clean_queue(gateway.id)).all(|clean_queue| clean_queue.is_none()),
                "the hub queues of crashed gateways are removed"
            );
        }
    }

    /// Checks that no QoS 2 packet identifier is leaked, which would make the next message that
    /// uses it look like a duplicate.
    fn check_inbound_ids(&self) {
        for state in &self.shards.states {
            for (_, session_state) in state.session_states() {
                assert!(
                    session_state.inbound.is_empty(),
                    "{} has {:?} in {}",
                    session_state.client_id,
                    session_state.inbound,
                    state.shard()
                );
            }
        }
    }

    /// Checks that each will message was published exactly once, or never if it was discarded or its
    /// connection is still open. Also checks that an older will message never overwrites a client's retained
    /// "online" message.
    fn check_wills(&self) {
        let seen = &self.shards.seen;
        let watcher =
            self.clients[WATCHER].conn.as_ref().expect("the watcher is connected").fencing_token.session_id;
        for (fencing_token, will) in &seen.wills {
            let home = self.shards.state(fencing_token.session_id.shard());
            let record = home.session(fencing_token.session_id);
            let is_connected =
                record.is_some_and(|record| record.epoch == fencing_token.epoch && record.gateway.is_some());
            let expected = usize::from(!is_connected && !seen.discarded.contains(fencing_token));
            let queues = seen.queued.iter().filter(|((session, _), _)| *session == watcher);
            let sent = queues.flat_map(|(_, queue)| queue).filter(|number| *number == will).count();
            assert_eq!(sent, expected, "the will {will} of {fencing_token:?}");
        }
        for (client, (fencing_token, number)) in self.online.iter().filter(|(client, _)| **client < DURABLE) {
            let name = &self.clients[*client].name;
            let own = seen.wills.iter().filter(|(_, will)| **will / NUMBERS == *client as u64);
            let died_since = own.clone().any(|(other, _)| other >= fencing_token);
            if !died_since {
                assert_eq!(self.retained(&format!("will/{name}")), Some(*number), "{name} is back");
            }
        }
    }

    /// Checks that each durable client's own topic retains the last message published to it.
    fn check_own_topics(&self) {
        for client in &self.clients[..DURABLE] {
            let topic = format!("own/{}", client.name);
            let published = self.history.published.iter().rfind(|message| message.topic.as_str() == topic);
            let expected = published.map(|message| message.number);
            assert_eq!(self.retained(&topic), expected, "the last of {topic}");
        }
    }

    fn retained(&self, topic: &str) -> Option<u64> {
        let mut kept = None;
        for state in &self.shards.states {
            state.retained(&topic_filter(topic), self.shards.clock, |message| kept = Some(number(message)));
        }
        kept
    }
}
