//! Compares the notifications that the webhooks receive with the causes of the alerts.

use super::alert_causes::{self, CauseCertainty};
use super::cases::InvariantCase;
use super::client::{get, items};
use super::files::RELAY;
use super::webhook::{self, FILE, FLAKY, STEADY, TEMPORARY, WebhookPost};
use super::world::{NodeStateAtStart, OperationsRun, pause};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const SAMPLE_MS: u64 = 500;
/// A node evaluates its rules every 5 s, and then needs a blocking thread.
const EVALUATION_MS: u64 = 7_000;
/// The time in which the members notice a change of the topology.
const DETECTION_MS: u64 = 6_000;
/// The time in which a restarted node resolves the alerts of its previous process.
const INHERITED_MS: u64 = 30_000;
/// The time after which a member reports a difference that the usual reporter cannot see.
const ADOPTION_MS: u64 = 20_000;
/// The time in which restarted nodes find the watched topics among the retained messages.
const RETAINED_SCAN_MS: u64 = 20_000;
/// The time for which one notification can wait behind others.
const QUEUE_MS: u64 = 4_000;

/// The documented timing of an alert.
struct AlertTiming {
    /// How old a node's knowledge of the cause can be.
    lag: u64,
    /// How long the cause must hold before the alert fires.
    fire: u64,
    /// How long the cause must be absent before the alert is resolved.
    resolve: u64,
}

fn timing(alert: &str) -> AlertTiming {
    let (lag, fire, resolve) = match alert.split(' ').next() {
        Some("node_down" | "no_quorum") => (1_000, 10_000, 10_000),
        Some("settings_differ" | "clock_differs") => (6_000, 10_000, 10_000),
        Some("topic_silent") => (5_000, 0, 0),
        Some("session_stuck") => (11_000, 0, 15_000),
        _ => (1_000, 0, 10_000),
    };
    AlertTiming { lag, fire, resolve }
}

struct AlertChecker {
    world: Rc<OperationsRun>,
    /// The changes of each alert's cause, with their times.
    causes: BTreeMap<String, Vec<(u64, CauseCertainty)>>,
    /// Recent probes of all members, oldest first.
    probes: Vec<NodeStateAtStart>,
    /// The destination, the alert and the start of each period of its cause that has been counted as a case.
    counted: BTreeSet<(&'static str, String, u64)>,
}

pub(super) async fn run(world: Rc<OperationsRun>) {
    let mut judge = AlertChecker {
        world: world.clone(),
        causes: BTreeMap::new(),
        probes: Vec::new(),
        counted: BTreeSet::new(),
    };
    let (mut judged, mut followed_up) = (0, 0);
    for round in 0_u64.. {
        pause(SAMPLE_MS).await;
        judge.sample();
        let posts = &world.webhook.borrow().posts;
        while judged < posts.len() {
            judge.check_post(&posts[judged], &posts[..judged]);
            judged += 1;
        }
        while let Some(post) =
            posts.get(followed_up).filter(|post| post.retry_at.is_none_or(|at| at + QUEUE_MS < world.now()))
        {
            followed_up += 1;
            judge.check_retry(post, &posts[followed_up..]);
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
        self.probes.retain(|probe| probe.at + EVALUATION_MS + QUEUE_MS >= now);
        self.probes.extend(world.members().into_iter().map(|node| world.probe(node)));
    }

    /// Whether the cause of `alert` was `cause` during the whole `length` before `until`.
    fn was_always(&self, alert: &str, cause: CauseCertainty, until: u64, length: u64) -> bool {
        let Some(changes) = self.causes.get(alert) else { return cause == CauseCertainty::Absent };
        changes
            .iter()
            .rfind(|(at, _)| *at <= until + SAMPLE_MS)
            .is_some_and(|(at, last)| *last == cause && *at <= until.saturating_sub(length))
    }

    /// Whether `node` has had the temporary destination since before its last evaluation, if that is certain.
    fn has_temporary(&self, node: usize) -> Option<bool> {
        self.world.certain(*self.probes.iter().find(|probe| probe.node == node)?, &|view| {
            view.settings.has_temporary_webhook
        })
    }

    fn is_sender_running(&self, post: &WebhookPost) -> bool {
        self.world.topology.borrow().hosts[post.node].stopped_at <= post.started_at
    }

    fn check_post(&self, post: &WebhookPost, earlier: &[WebhookPost]) {
        let (world, WebhookPost { alert, at, node, destination, is_active, .. }) = (&self.world, post);
        let observed = format!(
            "node {node} tells {destination} that {alert} is {}",
            if *is_active { "active" } else { "over" }
        );
        if destination == TEMPORARY {
            return world.check(
                InvariantCase::Destination,
                self.has_temporary(*node) != Some(false),
                &format!("{observed}, after its removal"),
            );
        }
        let AlertTiming { lag, fire, resolve } = timing(alert);
        let accepted = |name: &'static str| {
            earlier.iter().filter(move |other| {
                other.destination == name && other.alert == *alert && other.retry_at.is_none()
            })
        };
        if destination == FLAKY {
            let own = |name| accepted(name).filter(|other| other.has_source_of(post));
            let expected = own(STEADY).nth(own(FLAKY).count());
            return world.check(
                InvariantCase::Destination,
                expected.is_none_or(|other| other.is_active == *is_active),
                &observed,
            );
        }
        // A fault delays a node's knowledge by the timeouts of its calls, and a relay by another poll.
        let is_calm = world.stable_ms() > INHERITED_MS;
        let is_relayed = destination == FILE && world.has(RELAY);
        let lag = lag
            + QUEUE_MS
            + if is_calm { 0 } else { DETECTION_MS + lag }
            + if is_relayed { 2 * EVALUATION_MS + resolve } else { 0 };
        let previous = accepted(if destination == FILE { FILE } else { STEADY }).next_back();
        let is_repeated = previous.is_some_and(|previous| previous.is_active) == *is_active;
        if *is_active {
            let lacks_cause = [*at, at.saturating_sub(fire)]
                .into_iter()
                .any(|at| self.was_always(alert, CauseCertainty::Absent, at, lag));
            world.check(InvariantCase::Fired, !lacks_cause, &observed);
        } else if is_calm {
            let has_cause = self.was_always(
                alert,
                CauseCertainty::Certain,
                at.saturating_sub(resolve),
                lag + EVALUATION_MS,
            );
            world.check(InvariantCase::Resolved, !has_cause, &observed);
        }
        // A node's own alert keeps its start across a restart, if the node had the time to save it.
        if let Some(previous) = previous.filter(|previous| previous.is_active && previous.node == *node)
            && destination == STEADY
            && (alert.starts_with("disk_nearly_full") || alert.starts_with("failed_logins"))
            && !world.topology.borrow().hosts[*node].crashes.iter().any(|at| at.abs_diff(previous.at) < 1_000)
        {
            world.check(
                InvariantCase::Once,
                post.since_ms == previous.since_ms,
                &format!("{observed}, with another start"),
            );
        }
        // Another process may repeat a notification, but only if a fault has overlapped the alert.
        let absent_until = |(index, _): (usize, _)| self.causes[alert].get(index + 1).map(|(at, _)| *at);
        let began = self
            .causes
            .get(alert)
            .into_iter()
            .flatten()
            .enumerate()
            .filter(|(_, (_, cause))| *cause == CauseCertainty::Absent)
            .filter_map(absent_until)
            .filter(|began| {
                self.was_always(
                    alert,
                    CauseCertainty::Absent,
                    began.saturating_sub(2 * SAMPLE_MS),
                    resolve + lag,
                )
            })
            .last()
            .unwrap_or(0);
        let is_inherited = !is_active
            && post.started_at > 0
            && !earlier
                .iter()
                .any(|other| other.destination == STEADY && other.is_active && other.has_source_of(post));
        let is_contradicted = accepted(STEADY)
            .any(|other| other.node != *node && !other.is_active && other.at + 2 * EVALUATION_MS > *at);
        // The resolution of an earlier alert can have been lost with its sender.
        let is_new =
            previous.is_some_and(|previous| previous.at < began && !self.is_sender_running(previous));
        if is_inherited || (*is_active && (is_contradicted || is_new)) {
            return;
        }
        let is_own = !is_relayed && previous.is_some_and(|previous| previous.has_source_of(post));
        let changed_at = world.topology.borrow().changed_at;
        if (is_own && previous.is_some_and(|previous| previous.at > changed_at))
            || changed_at + INHERITED_MS < began
            || (changed_at <= began && alert.starts_with("node_down"))
        {
            world.check(InvariantCase::Once, !is_repeated, &format!("{observed} again"));
        }
    }

    fn check_retry(&self, post: &WebhookPost, later: &[WebhookPost]) {
        let Some(due) = post.retry_at else { return };
        let next = later.iter().find(|other| other.destination == FLAKY && other.has_source_of(post));
        if next.is_some() || self.is_sender_running(post) {
            let holds = next.is_some_and(|next| {
                next.is_active == post.is_active && (due - 50..=due + QUEUE_MS).contains(&next.at)
            });
            self.world.check(InvariantCase::Retried, holds, &format!("{post:?} is followed by {next:?}"));
        }
    }

    /// Extends the `usual` deadline for firing `alert`, which has these `posts` at one destination. `None`
    /// if no node can know that a notification is due.
    fn firing_due(&self, alert: &str, posts: &[&WebhookPost], usual: u64) -> Option<u64> {
        let topology = self.world.topology.borrow();
        let last = posts.last().filter(|last| !last.is_active);
        let mut due = usual;
        if alert.starts_with("topic_silent") {
            let is_new = |node: usize| {
                topology.hosts[node].stopped_at > 0
                    && topology.hosts[node].started_at + 2 * RETAINED_SCAN_MS > usual
            };
            let is_forgotten = last.is_some_and(|last| {
                topology.hosts[last.node].crashes.iter().any(|at| (last.at..last.at + QUEUE_MS).contains(at))
            });
            if is_forgotten {
                return None;
            }
            due += if topology.members().into_iter().any(is_new) { RETAINED_SCAN_MS } else { 0 };
        }
        due +=
            if alert.starts_with("settings_differ") && !topology.cuts.is_empty() { ADOPTION_MS } else { 0 };
        let Some(last) = last else { return Some(due) };
        // A reporter repeats its alert when it learns that another member has resolved it.
        let repetition_due = due.max(last.at + 2 * EVALUATION_MS);
        match posts.iter().rfind(|post| post.node != last.node).filter(|post| post.is_active) {
            Some(rival) if self.is_sender_running(rival) => (topology.reaches(rival.node, last.node)
                && self.is_sender_running(last))
            .then_some(repetition_due),
            // A restarted reporter continues its alert without a notification.
            Some(rival) if topology.hosts[rival.node].is_up => Some(repetition_due),
            _ => Some(due),
        }
    }

    /// The time that a successor needs to resolve the alert of `last`, whose cause ended at `ended`. `None`
    /// if no running node has to resolve it.
    fn handover_time(&self, last: &WebhookPost, ended: u64) -> Option<u64> {
        let topology = self.world.topology.borrow();
        let (sender, members) = (&topology.hosts[last.node], topology.members());
        let crashed_within = |ms| sender.crashes.iter().any(|at| (last.at..last.at + ms).contains(at));
        let has_witnessed =
            |node: &usize| topology.has_quorum(*node) && topology.hosts[*node].started_at < last.at;
        let is_owed = match last.alert.starts_with("topic_silent") {
            // Any member resolves it, unless a reporter stops with the only copy of its state or its
            // resolution.
            true => {
                members.iter().any(has_witnessed)
                    && !crashed_within(DETECTION_MS)
                    && topology.hosts.iter().all(|host| host.stopped_at < ended)
                    && (last.destination == STEADY || self.is_sender_running(last))
            }
            false => self.is_sender_running(last) && topology.has_quorum(last.node),
        };
        // A node posts an alert without waiting for its disk.
        let is_saved = !crashed_within(1_000) && topology.hosts.iter().all(|host| host.wiped_at < last.at);
        if is_owed {
            Some(0)
        } else {
            (is_saved && topology.is_whole()).then_some(INHERITED_MS + 2 * EVALUATION_MS)
        }
    }

    /// Checks that the last notification of each alert at `destination` matches a cause that has lasted.
    fn check_states(&mut self, destination: &'static str, posts: &[WebhookPost]) {
        let (world, now) = (self.world.clone(), self.world.now());
        let topology = world.topology.borrow();
        let is_relayed = destination == FILE && world.has(RELAY);
        if (destination == TEMPORARY
            && !world.members().into_iter().all(|node| self.has_temporary(node) == Some(true)))
            || (is_relayed && !topology.is_whole())
        {
            return;
        }
        for (alert, changes) in &self.causes {
            let (Some(&(since, cause)), AlertTiming { lag, fire, resolve }) = (changes.last(), timing(alert))
            else {
                continue;
            };
            let all = Vec::from_iter(
                posts.iter().filter(|post| post.alert == *alert && post.destination == destination),
            );
            let last = all.iter().rfind(|post| post.retry_at.is_none());
            // The queues of several senders deliver in any order, and a queue is lost with its process.
            let is_delayed = all.iter().any(|post| {
                self.is_sender_running(post) && post.retry_at.is_some_and(|at| at + QUEUE_MS > now)
            });
            let has_one_sender = posts
                .iter()
                .filter(|post| post.alert == *alert && post.at + 60_000 > since)
                .all(|post| self.is_sender_running(post) && last.is_none_or(|last| last.has_source_of(post)));
            let is_resent = match alert.starts_with("topic_silent") {
                true => cause == CauseCertainty::Certain && last.is_none_or(|last| last.at < since),
                false => cause == CauseCertainty::Absent,
            };
            if is_delayed || (destination == FLAKY && !has_one_sender && !is_resent) {
                continue;
            }
            let mut due = since.max(topology.changed_at + DETECTION_MS)
                + lag
                + EVALUATION_MS
                + if is_relayed { 2 * EVALUATION_MS } else { 0 };
            let case = match (cause, last) {
                (CauseCertainty::Certain, _) => {
                    let Some(firing_due) = self.firing_due(alert, &all, due + fire) else { continue };
                    due = firing_due;
                    InvariantCase::Active
                }
                // A removed destination misses the resolution.
                (CauseCertainty::Absent, Some(last)) if destination != TEMPORARY => {
                    let Some(handover) = self.handover_time(last, since) else { continue };
                    due += resolve.max(handover);
                    if self.is_sender_running(last) {
                        InvariantCase::Inactive
                    } else {
                        InvariantCase::Inherited
                    }
                }
                _ => continue,
            };
            let holds = last.is_some_and(|last| last.is_active) == (case == InvariantCase::Active);
            if now >= due && (self.counted.insert((destination, alert.clone(), since)) || !holds) {
                world.check(
                    case,
                    holds,
                    &format!(
                        "the cause of {alert} is {cause} since {since} ms, \
                         and {destination} has last got {last:?}"
                    ),
                );
            }
        }
    }
}

/// Checks that the history lists the notifications, except those that a crash or a wipe can have lost.
pub(super) async fn check_history(world: &OperationsRun) {
    let posts = world.webhook.borrow().posts.clone();
    let listed = get(world.any_node(), "/alerts/history?limit=1000").await.unwrap_or_default();
    let mut records = Vec::from_iter(
        items(&listed["items"]).iter().map(|record| (record["node"].as_u64(), webhook::parse(record))),
    );
    let topology = world.topology.borrow();
    // A successor resends a silence alert without recording it again.
    for post in posts.iter().filter(|post| {
        post.destination == STEADY && !(post.is_active && post.alert.starts_with("topic_silent"))
    }) {
        let host = &topology.hosts[post.node];
        // The previous process may have recorded a resolution that it could not deliver.
        let is_inherited = post.started_at > 0
            && !posts.iter().any(|other| {
                other.has_source_of(post)
                    && other.is_active
                    && other.destination == STEADY
                    && other.at <= post.at
            });
        if !is_inherited
            && host.wiped_at < post.at
            && !host.crashes.iter().any(|at| at.abs_diff(post.at) < 1_000)
        {
            let wanted = (Some(host.id.into()), (post.alert.clone(), post.is_active));
            let found =
                records.iter().position(|record| *record == wanted).map(|index| records.swap_remove(index));
            world.check(InvariantCase::History, found.is_some(), &format!("it lacks {post:?}"));
        }
    }
}
