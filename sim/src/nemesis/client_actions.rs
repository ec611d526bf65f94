//! Lets clients act when the broker reaches a marker, so that their packets meet its rare states.
//!
//! A marker names no topic or session, but the latest packets most likely caused it. Each action therefore repeats
//! a recent packet that concerns the same topic. The scenario has allowed that packet before, so the action
//! keeps to the limits and exclusions of any generator.

use super::marker_reach;
use crate::history::{ClientIndex, EventKind, Packet, Publish, Subscribe};
use crate::scenario::{Action, PublishSpec, Scenario, ScriptStep, StepId, Trigger};
use broker_core::internal::markers::Marker;
use broker_core::time::{Duration, Instant};
use broker_core::{TopicFilter, TopicName};
use sans_io_sim::Rng;
use sans_io_sim::world::{HistoryEntry, HistoryEvent};

/// The most reactions in a run, and to one marker.
const REACTIONS_MAX: usize = 24;
const REACTIONS_PER_MARKER_MAX: usize = 4;
/// A marker that at most this share of the runs reach always gets a reaction.
const RARE_PERCENT: u64 = 35;
/// The other markers get a reaction once in this many occurrences.
const COMMON_ONE_IN: u64 = 50;
/// The number of history entries in which a reaction looks for packets.
const LOOKBACK: usize = 2_000;
/// Larger messages are not repeated, because each subscriber multiplies their cost.
const PAYLOAD_BYTES_MAX: usize = 1_024;

pub(super) struct ClientActions {
    rng: Rng,
    /// The injected steps. Their ids are consecutive from `first_id`.
    pub(super) steps: Vec<ScriptStep>,
    first_id: u32,
    /// The marker of each reaction so far.
    reactions: Vec<Marker>,
}

impl ClientActions {
    pub(super) fn new(scenario: &Scenario, rng: Rng) -> Self {
        let first_id = scenario.steps.iter().map(|step| step.id.0 + 1).max().unwrap_or(0);
        ClientActions { rng, steps: Vec::new(), first_id, reactions: Vec::new() }
    }

    pub(super) fn step(&self, id: StepId) -> Option<&ScriptStep> {
        self.steps.get(id.0.checked_sub(self.first_id)? as usize)
    }

    /// Returns the steps to add in reaction to `marker`. All of them start just after `now`.
    pub(super) fn at_marker(
        &mut self,
        now: Instant,
        marker: Marker,
        history: &[HistoryEntry<EventKind>],
    ) -> &[ScriptStep] {
        let known = self.steps.len();
        let is_due = self.reactions.len() < REACTIONS_MAX
            && (marker_reach::percent(marker) <= RARE_PERCENT || self.rng.chance(1, COMMON_ONE_IN))
            && self.reactions.iter().filter(|it| **it == marker).count() < REACTIONS_PER_MARKER_MAX;
        if is_due {
            self.reactions.push(marker);
            let mut at = now;
            for (client, action) in self.react(history) {
                // An odd time keeps the step's place in the event queue the same in a replay.
                at = at + Duration::from_nanos(self.rng.between(1, 50_000));
                let id = StepId(self.first_id + self.steps.len() as u32);
                self.steps.push(ScriptStep { id, when: Trigger::At(at), client, action });
            }
        }
        &self.steps[known..]
    }

    /// After a SUBSCRIBE, publishes to some of its topics. After a PUBLISH, repeats it or a matching SUBSCRIBE.
    fn react(&mut self, history: &[HistoryEntry<EventKind>]) -> Vec<(ClientIndex, Action)> {
        let sent = history.iter().rev().take(LOOKBACK).filter_map(|entry| match &entry.event {
            HistoryEvent::System(EventKind::Sent { client, packet, .. }) => Some((*client, packet)),
            _ => None,
        });
        let mut publishes = sent.clone().filter_map(|(client, packet)| match packet {
            Packet::Publish(publish)
                if publish.tag().is_some() && publish.payload.len() <= PAYLOAD_BYTES_MAX =>
            {
                Some((client, publish))
            }
            _ => None,
        });
        let mut subscribes = sent.filter_map(|(client, packet)| match packet {
            Packet::Subscribe(subscribe) => Some((client, subscribe)),
            _ => None,
        });
        if self.rng.chance(2, 3) {
            let Some((_, subscribe)) = subscribes.next() else { return Vec::new() };
            let matching = publishes.filter(|(_, publish)| matches(subscribe, publish));
            return matching.take(3).map(|(client, publish)| (client, publish_again(publish))).collect();
        }
        let Some((publisher, publish)) = publishes.next() else { return Vec::new() };
        match subscribes.find(|(_, subscribe)| matches(subscribe, publish)).filter(|_| self.rng.chance(1, 2))
        {
            Some((client, Subscribe { filters, subscription_id, .. })) => {
                vec![(
                    client,
                    Action::Subscribe { filters: filters.clone(), subscription_id: *subscription_id },
                )]
            }
            None => vec![(publisher, publish_again(publish))],
        }
    }
}

fn matches(subscribe: &Subscribe, publish: &Publish) -> bool {
    let Ok(topic) = TopicName::parse(publish.topic.clone()) else { return false };
    subscribe
        .filters
        .iter()
        .any(|it| TopicFilter::parse(&it.filter).is_ok_and(|filter| filter.matches(&topic)))
}

/// A new message with the topic, options and size of `publish`.
fn publish_again(publish: &Publish) -> Action {
    Action::Publish(PublishSpec {
        retain: publish.retain,
        payload_bytes: Some(publish.payload.len() as u32),
        expiry_s: publish.expiry_s,
        ..PublishSpec::new(&publish.topic, publish.qos)
    })
}
