//! Checks the traces that explain a violation against runs with a known cause: a premature acknowledgement,
//! and nodes that lose or corrupt one kind of frame.

use super::ViolationTrace;
use crate::check::case::SimCase;
use crate::check::trial::{self, TrialOutcome, TrialResult};
use crate::explain::established::established_at;
use crate::explain::report::FailureReport;
use crate::explain::why::why;
use crate::generate::families;
use crate::generate::scenario_file::ScenarioFile;
use crate::generate::seeded_bugs::SeededBug;
use broker_core::broker::OpenOptions;
use broker_core::ids::NodeId;
use broker_core::internal::architecture::ownership::describe_frame;
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Input, Output, Setup};
use bytes::Bytes;
use sim::history::{DownReason, EventKind, QoS, Record, Subscription, Version};
use sim::scenario::{Action, ClientSpec, PublishSpec, Scenario, Trigger};
use sim::{BrokerFactory, CoreFactory, RunOptions, RunOutcome};

/// Creates brokers that drop or replace each incoming peer frame whose description starts with `kind`.
#[derive(Clone, Copy)]
struct TamperingFactory {
    kind: &'static str,
    /// The bytes that the broker receives instead of a matching frame. `None` drops the frame.
    replacement: Option<&'static [u8]>,
}

struct TamperingBroker {
    core: Box<dyn Broker>,
    tampering: TamperingFactory,
}

impl BrokerFactory for TamperingFactory {
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let core = CoreFactory.open(options, setup, recovered, now)?;
        Ok(Box::new(TamperingBroker { core, tampering: *self }))
    }
}

impl Broker for TamperingBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        let TamperingFactory { kind, replacement } = self.tampering;
        match input {
            Input::PeerFrame { peer, frame }
                if describe_frame(&frame).is_some_and(|it| it.starts_with(kind)) =>
            {
                if let Some(bytes) = replacement {
                    self.core.handle(now, Input::PeerFrame { peer, frame: Bytes::from_static(bytes) });
                }
            }
            input => self.core.handle(now, input),
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        self.core.drain(out);
    }

    sim::forward_broker!(
        core: set_wall, deadline, set_room, snapshot_given_up, may_stop, states, metadata, prove_user,
        proven_user, take_auth_requests, answer_auth, connected, set_permissions, set_rate_limits,
        set_auth_methods, set_memory, segment_port
    );
}

/// A scenario with one published message, and a durable subscriber on each of three nodes.
fn scenario() -> Scenario {
    let mut scenario = Scenario::cluster("account", 1, 3, 1, 3);
    scenario.phases.safety_ms = 5_000;
    for node in 1..=3 {
        let spec = ClientSpec::durable(&format!("client{node}"), Version::V5);
        let client = scenario.client(ClientSpec { nodes: vec![NodeId(node)], ..spec });
        let filters = vec![Subscription::plain("t", QoS::AtLeastOnce)];
        scenario.step(
            Trigger::At(Instant::from_millis(3_000)),
            client,
            Action::Subscribe { filters, subscription_id: None },
        );
        if node == 1 {
            let publish = Action::Publish(PublishSpec::new("t", QoS::AtLeastOnce));
            scenario.step(Trigger::At(Instant::from_millis(4_000)), client, publish);
        }
    }
    scenario
}

fn judge(scenario: &Scenario, factory: &dyn BrokerFactory) -> (RunOutcome, TrialResult) {
    let family = families::find("cluster-swarm").expect("the family exists");
    let outcome = sim::run(scenario, factory, RunOptions { events: true, ..RunOptions::default() });
    let trial = trial::judge(family, scenario, &outcome);
    (outcome, trial)
}

/// Runs the failing `scenario`, and returns the one-line summary of what happened inside the broker.
fn summary(scenario: &Scenario, factory: &dyn BrokerFactory) -> String {
    let (outcome, mut trial) = judge(scenario, factory);
    let causes = trial.causes();
    ViolationTrace::attach(&mut trial, scenario, &outcome, factory)
        .unwrap_or_else(|| panic!("no account of {causes:?}"));
    assert_eq!(trial.causes(), causes, "an account changes no verdict");
    trial
        .finding()
        .and_then(|it| it.violation.diagnosed_cause())
        .expect("the finding has a summary")
        .to_owned()
}

fn dropping(kind: &'static str) -> TamperingFactory {
    TamperingFactory { kind, replacement: None }
}

#[track_caller]
fn assert_says(text: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(text.contains(phrase), "{phrase:?} is not in: {text}");
    }
}

/// A cluster of one node acknowledges a message for an offline subscriber, and loses power at
/// [`BLACKOUT_AT`].
fn blackout() -> SimCase {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/blackout.toml");
    let file = ScenarioFile::load(path.as_ref()).expect("the file is valid");
    let seed = file.seed();
    SimCase::of(file.into_family(), seed, SeededBug::EarlyAcknowledgement)
}

const BLACKOUT_AT: Instant = Instant::from_nanos(2_410_252_750);

#[test]
fn a_message_that_a_power_loss_erased_is_in_no_queue() {
    let SimCase { scenario, seeded_bug, .. } = blackout();
    let text = summary(&scenario, &seeded_bug);
    let loss = "node 1 restarts without WAL record";
    assert_says(
        &text,
        &[loss, "was not reported as synced", "fault f1, power loss", "has: no p0.0 in a queue for 'logger'"],
    );
    assert!(
        !text.split_once("has: ").expect("the summary has a final state").1.contains("position"),
        "{text}"
    );
}

#[test]
fn a_standalone_node_has_an_account_too() {
    let family = families::find("queued-at-crash").expect("the family exists");
    let trial = super::run(family, 5, Some(SeededBug::EarlyAcknowledgement));
    let text = &trial.finding().expect("the seed fails").violation.what;
    assert_says(
        text,
        &["last finds p0.100 at 2.300 s", "restarts without WAL record", "no p0.100 in a queue"],
    );
    assert_says(text, &["p0.100 was acknowledged at 2.300 s, before any node had reported its sync"]);
}

#[test]
fn the_timeline_marks_a_lost_message_at_the_end_of_the_run_and_its_evidence_apart() {
    let SimCase { scenario, seeded_bug, .. } = blackout();
    let (outcome, mut trial) = judge(&scenario, &seeded_bug);
    let account = ViolationTrace::attach(&mut trial, &scenario, &outcome, &seeded_bug);
    let report = FailureReport {
        scenario: &scenario,
        outcome: &outcome,
        trial: &trial,
        reduced: None,
        replay: "",
        commit: None,
    };
    let page = report.page(account.as_ref());
    let data = page.split_once(r#"id="data">"#).and_then(|(_, rest)| rest.split_once("</script>"));
    let data: serde_json::Value =
        serde_json::from_str(data.expect("the page has data").0).expect("it is JSON");
    let list = |value: &serde_json::Value| value.as_array().expect("the value is a list").clone();
    let marks = list(&data["marks"]);
    let time_of = |kind: &str| marks.iter().find(|mark| mark["kind"] == kind).map(|mark| &mark["at_us"]);
    assert_eq!(time_of("violation"), Some(&data["until_us"]));
    assert_eq!(time_of("loss").and_then(|at| Some(at.as_u64()? / 1_000)), Some(BLACKOUT_AT.as_millis()));
    let label =
        |index: &serde_json::Value| Some(&data["arrows"][usize::try_from(index.as_u64()?).ok()?]["label"]);
    assert!(
        list(&data["annotations"]["guilty_arrows"]).iter().filter_map(label).any(|label| label == "PUBACK 1")
    );
}

#[test]
fn a_violation_that_one_record_proves_is_established_by_that_record() {
    let (outcome, trial) =
        judge(&scenario(), &TamperingFactory { kind: "Push:", replacement: Some(b"\xff") });
    assert_eq!(trial.finding().map(|finding| finding.name), Some("PeerFramesValid"));
    assert_eq!(established_at(&scenario(), &outcome.history, &trial), trial.seen_at());
}

#[test]
fn only_the_end_of_the_run_shows_that_a_node_never_restarts() {
    let (scenario, family) = (scenario(), families::find("cluster-swarm").expect("the family exists"));
    let (mut outcome, _) = judge(&scenario, &CoreFactory);
    let records = &mut outcome.history.records;
    let (at, end) = (Instant::from_millis(4_500), records.last().expect("the run has ended").at);
    let down = Record { at, kind: EventKind::NodeDown { node: NodeId(3), why: DownReason::Killed } };
    records.insert(records.partition_point(|record| record.at <= at), down);
    let mut trial = trial::judge(family, &scenario, &outcome);
    trial.broken.retain(|violated| violated.violation.what.contains("never restarted"));
    assert_eq!((trial.seen_at(), established_at(&scenario, &outcome.history, &trial)), (at, end));
}

#[test]
fn why_blames_the_power_loss_and_not_the_start() {
    let measured = why(&blackout(), 10, 20, 1, &|| {}).expect("the run fails");
    let (before, after) = measured.conclusion().window().unwrap_or_else(|| panic!("{measured:?}"));
    let [from, until] = [before, after].map(|chance| Instant::from_nanos(chance.from.as_nanos()));
    assert!(Instant::from_millis(1_000) < from && (from..until).contains(&BLACKOUT_AT), "{measured:?}");
}

#[test]
fn a_lost_message_is_traced_to_its_push() {
    let text = summary(&scenario(), &dropping("Push:"));
    assert_says(&text, &["the Push frame", "has not handled by", "has: p0.0 at position 0 of the queue"]);
}

#[test]
fn an_unanswered_request_is_traced_to_its_frame() {
    let text = summary(&scenario(), &dropping("Request: Subscribe"));
    assert_says(&text, &["has no final answer", "the Request frame", "(Subscribe", "has not handled by"]);
    let text = summary(&scenario(), &dropping("Answer: Subscribed"));
    assert_says(&text, &["has no final answer", "the Answer frame", "(Subscribed", "has not handled by"]);
}

#[test]
fn a_missing_retained_message_is_traced_to_its_push() {
    let mut scenario = scenario();
    for step in &mut scenario.steps {
        if let Action::Publish(publish) = &mut step.action {
            (publish.retain, step.when) = (true, Trigger::At(Instant::from_millis(2_000)));
        }
    }
    let text = summary(&scenario, &dropping("Push:"));
    assert_says(
        &text,
        &["the Push frame", "p0.0 at position 0 of the queue", "p0.0 as the retained message"],
    );
}

#[test]
fn a_rejected_frame_has_a_reason() {
    let text = summary(&scenario(), &TamperingFactory { kind: "Push:", replacement: Some(b"\xff") });
    assert_says(&text, &["cannot be decoded"]);
}

#[test]
fn a_run_that_passes_or_cannot_be_repeated_has_no_account() {
    for (factory, holds) in [(&CoreFactory as &dyn BrokerFactory, true), (&dropping("Push:"), false)] {
        let (outcome, mut trial) = judge(&scenario(), factory);
        let before = trial.clone();
        assert_eq!(trial.ending() == TrialOutcome::Holds, holds);
        assert!(ViolationTrace::attach(&mut trial, &scenario(), &outcome, &CoreFactory).is_none());
        assert_eq!(trial, before);
    }
}
