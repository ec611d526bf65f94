//! Compares the notifications that the webhooks receive with the causes of the alerts.
//!
//! This judges the rules and the runtime. The general campaign judges the hand-over between the members.

use super::alert_causes::{self, CauseCertainty};
use super::cases::InvariantCase;
use super::client::{get, items};
use super::files::RELAY;
use super::host::{CLOCK_STEP_MS, EPOCH_MS};
use super::topology::HostState;
use super::webhook::{self, FILE, FLAKY, STEADY, TEMPORARY, WebhookPost};
use super::world::{NodeStateAtStart, OperationsRun, pause};
use quorate_common::config::REJOIN_ID_STEP;
use sim::scenario::ALERT_DEADLINE_S;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const SAMPLE_MS: u64 = 500;
/// The guaranteed time within which a destination shows the state of an alert.
const DEADLINE_MS: u64 = 1_000 * ALERT_DEADLINE_S as u64;
/// The documented time within which a node notices a cause or its end, and reports a new alert, after the last fault.
const NOTICE_MS: u64 = 25_000;
/// The documented time for which a member must be connected to know that it has a majority.
const CONNECTED_MS: u64 = 8_000;

/// The documented time for which a cause must hold before its alert fires.
fn delay_ms(alert: &str) -> u64 {
    match alert.split(' ').next() {
        Some("node_down" | "no_quorum" | "settings_differ" | "clock_differs") => 10_000,
        _ => 0,
    }
}

struct AlertChecker {
    world: Rc<OperationsRun>,
    /// The changes of each alert's cause, with their times.
    causes: BTreeMap<String, Vec<(u64, CauseCertainty)>>,
    /// Recent probes of all members, oldest first.
    probes: Vec<NodeStateAtStart>,
    /// The last time at which each pair of hosts could not reach each other.
    apart_at: BTreeMap<(usize, usize), u64>,
    /// For each post, whether its sender belonged to a majority.
    had_majority: Vec<bool>,
    /// The destination, the alert and the start of each period of its cause that has been counted as a case.
    counted: BTreeSet<(&'static str, String, u64)>,
}

pub(super) async fn run(world: Rc<OperationsRun>) {
    let mut judge = AlertChecker {
        world: world.clone(),
        causes: BTreeMap::new(),
        probes: Vec::new(),
        apart_at: BTreeMap::new(),
        had_majority: Vec::new(),
        counted: BTreeSet::new(),
    };
    for round in 0_u64.. {
        pause(SAMPLE_MS).await;
        judge.sample();
        let posts = &world.webhook.borrow().posts;
        for index in judge.had_majority.len()..posts.len() {
            judge.check_post(&posts[index], &posts[..index]);
            let node = posts[index].node;
            judge.had_majority.push(judge.majorities(CONNECTED_MS).iter().any(|group| group.contains(&node)));
        }
        if round.is_multiple_of(4) {
            [STEADY, FLAKY, FILE, TEMPORARY]
                .into_iter()
                .for_each(|destination| judge.check_states(destination, posts));
        }
    }
}

impl AlertChecker {
    fn sample(&mut self) {
        let (world, now) = (&self.world, self.world.now());
        let mut current: BTreeMap<_, _> =
            self.causes.keys().map(|alert| (alert.clone(), CauseCertainty::Absent)).collect();
        current.extend(alert_causes::sample(world));
        for (alert, cause) in current {
            let changes =
                self.causes.entry(alert.clone()).or_insert_with(|| vec![(0, CauseCertainty::Absent)]);
            if changes.last().is_some_and(|(_, last)| *last != cause) {
                world.note(&format!("the cause of {alert} is {cause}"));
                changes.push((now, cause));
            }
        }
        self.probes.retain(|probe| probe.at + NOTICE_MS >= now);
        self.probes.extend(world.members().into_iter().map(|node| world.probe(node)));
        let topology = world.topology.borrow();
        for (a, b) in (0..topology.hosts.len()).flat_map(|a| (0..topology.hosts.len()).map(move |b| (a, b))) {
            let is_new = |node: usize| {
                !topology.hosts[node].is_listed || topology.hosts[node].started_at + SAMPLE_MS >= now
            };
            if !topology.reaches(a, b) || is_new(a) || is_new(b) {
                self.apart_at.insert((a, b), now);
            }
        }
    }

    /// The majorities whose members have all reached each other for the last `length_ms`.
    fn majorities(&self, length_ms: u64) -> Vec<Vec<usize>> {
        let (members, now) = (self.world.members(), self.world.now());
        let reaches = |a: usize, b: usize| self.apart_at.get(&(a, b)).unwrap_or(&0) + length_ms <= now;
        // Of three or four members, a majority lacks at most one.
        let without = |absent: usize| Vec::from_iter(members.iter().copied().filter(|node| *node != absent));
        let groups = [0].iter().chain(&members).map(|absent| without(*absent));
        groups.filter(|group| group.iter().all(|a| group.iter().all(|b| reaches(*a, *b)))).collect()
    }

    /// Whether the cause of `alert` was `cause` during the whole `length` before `until`.
    fn was_always(&self, alert: &str, cause: CauseCertainty, until: u64, length: u64) -> bool {
        let Some(changes) = self.causes.get(alert) else { return cause == CauseCertainty::Absent };
        changes
            .iter()
            .rfind(|(at, _)| *at <= until + SAMPLE_MS)
            .is_some_and(|(at, last)| *last == cause && *at <= until.saturating_sub(length))
    }

    /// Whether `node` has had the temporary destination for long enough to notice it, if that is certain.
    fn has_temporary(&self, node: usize) -> Option<bool> {
        self.world.certain(*self.probes.iter().find(|probe| probe.node == node)?, &|view| {
            view.settings.has_temporary_webhook
        })
    }

    fn check_post(&self, post: &WebhookPost, earlier: &[WebhookPost]) {
        let (world, WebhookPost { alert, at, node, destination, is_active, .. }) = (&self.world, post);
        let observed = format!(
            "node {node} tells {destination} that {alert} is {}",
            if *is_active { "active" } else { "over" }
        );
        let mut earlier = earlier.iter().rev().filter(|other| other.destination == *destination);
        if destination == TEMPORARY {
            let has_destination = self.has_temporary(*node) != Some(false);
            return world.check(
                InvariantCase::Destination,
                has_destination,
                &format!("{observed}, after its removal"),
            );
        }
        if let Some(due) = earlier.clone().find(|other| other.has_sender_of(post)).and_then(|it| it.retry_at)
        {
            world.check(InvariantCase::Retried, *at + 50 >= due, &format!("{observed} before {due} ms"));
        }
        if *is_active {
            // The reporter's clock may have been stepped.
            let starts = [0, CLOCK_STEP_MS, -CLOCK_STEP_MS]
                .map(|step_ms| post.since_ms.checked_add_signed(step_ms)?.checked_sub(EPOCH_MS));
            let had_cause = |at: u64| !self.was_always(alert, CauseCertainty::Absent, at, NOTICE_MS);
            let is_caused = |since: u64| {
                since + delay_ms(alert) <= *at + SAMPLE_MS
                    && had_cause(since)
                    && had_cause(since + delay_ms(alert))
            };
            world.check(InvariantCase::Fired, starts.into_iter().flatten().any(is_caused), &observed);
        }
        let changed_at = world.topology.borrow().changed_at;
        if !*is_active && changed_at + DEADLINE_MS < *at {
            let has_cause = self.was_always(alert, CauseCertainty::Certain, *at, NOTICE_MS);
            world.check(InvariantCase::Resolved, !has_cause, &observed);
        }
        let Some(previous) = earlier.find(|other| other.alert == *alert && other.retry_at.is_none()) else {
            return;
        };
        if destination != FLAKY && changed_at + DEADLINE_MS < *at {
            let order = |post: &WebhookPost| (post.occurrence, !post.is_active);
            world.check(InvariantCase::Once, order(previous) < order(post), &format!("{observed} again"));
        }
        if previous.occurrence == post.occurrence && owner_id(alert).is_some() {
            world.check(
                InvariantCase::Once,
                post.since_ms == previous.since_ms,
                &format!("{observed}, with another start"),
            );
        }
    }

    /// Checks that the last notification of each alert at `destination` matches a cause that has lasted.
    fn check_states(&mut self, destination: &'static str, posts: &[WebhookPost]) {
        let (world, now) = (self.world.clone(), self.world.now());
        let (topology, majorities) = (world.topology.borrow(), self.majorities(DEADLINE_MS));
        let posts =
            Vec::from_iter(posts.iter().zip(&self.had_majority).filter(|it| it.0.destination == destination));
        let failed_until = posts.iter().filter_map(|(post, _)| post.retry_at).max().unwrap_or(0);
        let is_temporary = destination == TEMPORARY;
        if is_temporary && !world.members().into_iter().all(|node| self.has_temporary(node) == Some(true)) {
            return;
        }
        for (alert, changes) in &self.causes {
            let (since, cause) = *changes.last().expect("a cause is absent at first");
            let last = posts.iter().rfind(|(post, _)| post.alert == *alert && post.retry_at.is_none());
            // The alert of a lost member stays until that member is replaced.
            let is_at = |id: u32, host: &HostState| host.id % REJOIN_ID_STEP == id % REJOIN_ID_STEP;
            let owner = owner_id(alert).and_then(|id| topology.hosts.iter().position(|host| is_at(id, host)));
            let is_informed = |group: &Vec<usize>| {
                let is_known = |(post, had_majority): &(&WebhookPost, &bool)| {
                    let is_intact = |node: &usize| topology.hosts[*node].wiped_at < post.at;
                    (group.contains(&post.node) && is_intact(&post.node))
                        || (**had_majority && group.iter().all(is_intact))
                };
                owner.is_none_or(|owner| group.contains(&owner)) && last.is_none_or(is_known)
            };
            let is_guaranteed = since.max(failed_until) + delay_ms(alert) + DEADLINE_MS <= now
                && majorities.iter().any(is_informed);
            // Node 1 needs another member to reach this destination.
            let is_relayed = destination == FILE && world.has(RELAY);
            let is_new = last.is_none_or(|(last, _)| last.at + DEADLINE_MS < since)
                && (!is_relayed || topology.is_whole());
            let is_noticed =
                since.max(failed_until).max(topology.changed_at) + delay_ms(alert) + NOTICE_MS <= now;
            let case = match (cause, last) {
                (CauseCertainty::Certain, _) if is_guaranteed || (is_new && is_noticed) => {
                    InvariantCase::Active
                }
                // A removed destination misses the resolution.
                (CauseCertainty::Absent, Some(_)) if is_guaranteed && !is_temporary => {
                    InvariantCase::Inactive
                }
                _ => continue,
            };
            let holds = last.is_some_and(|(last, _)| last.is_active) == (case == InvariantCase::Active);
            if self.counted.insert((destination, alert.clone(), since)) || !holds {
                let observed = format!(
                    "the cause of {alert} is {cause} since {since} ms, and {destination} has last got {last:?}"
                );
                world.check(case, holds, &observed);
            }
        }
    }
}

/// The ID of the only node that can observe the cause of `alert`, if there is one.
fn owner_id(alert: &str) -> Option<u32> {
    ["disk_nearly_full node ", "failed_logins node "]
        .iter()
        .find_map(|prefix| alert.strip_prefix(prefix))?
        .parse()
        .ok()
}

/// Checks that the history lists each occurrence that a destination has got, except those that a wipe can have lost.
pub(super) async fn check_history(world: &OperationsRun) {
    let posts = world.webhook.borrow().posts.clone();
    let listed = get(world.any_node(), "/alerts/history?limit=1000").await.unwrap_or_default();
    let records = Vec::from_iter(items(&listed["items"]).iter().map(webhook::parse));
    let topology = world.topology.borrow();
    let is_kept = |post: &&WebhookPost| {
        topology.hosts.iter().all(|host| host.wiped_at + DEADLINE_MS < post.at || host.wiped_at == 0)
    };
    for post in posts.iter().filter(|post| post.destination == STEADY).filter(is_kept) {
        // After a crash, the next notification may supersede one that was not recorded yet.
        let has_crashed = topology.hosts[post.node].crashes.iter().any(|at| at.abs_diff(post.at) < 1_000);
        let is_listed = records.contains(&(post.alert.clone(), post.is_active, post.occurrence));
        world.check(InvariantCase::History, is_listed || has_crashed, &format!("it lacks {post:?}"));
    }
}
