//! Diagnoses runs in which the nodes lose or damage one kind of frame.

use super::{Diagnosis, QUESTIONS};
use crate::check::trial::{self, Ending, Trial};
use crate::generate::families;
use broker_core::ids::NodeId;
use broker_core::internal::architecture::ownership::describe_frame;
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, FeatureLevel, Input, Output, Setup};
use bytes::Bytes;
use chaos_checkers::checkers;
use sim::history::{Qos, Subscription, Version};
use sim::scenario::{Action, ClientSpec, PublishSpec, Scenario, When};
use sim::{Opener, Production, RunOptions};

/// Opens cores that replace the incoming frames whose description starts with `kind`.
#[derive(Clone, Copy)]
struct Tampering {
    kind: &'static str,
    /// `None` drops the frame.
    replacement: Option<&'static [u8]>,
}

struct TamperingBroker {
    core: Box<dyn Broker>,
    tampering: Tampering,
}

impl Opener for Tampering {
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String> {
        self.open_as(FeatureLevel::NEWEST, setup, recovered, now)
    }

    fn open_as(
        &self,
        program: FeatureLevel,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let core = Production.open_as(program, setup, recovered, now)?;
        Ok(Box::new(TamperingBroker { core, tampering: *self }))
    }
}

impl Broker for TamperingBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        let Tampering { kind, replacement } = self.tampering;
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
        core: set_wall, deadline, set_room, snapshot_given_up, may_stop, states, directory, prove_user,
        proven_user, take_auth_requests, answer_auth, connected, set_permissions, set_rate_limits,
        set_auth_methods, set_memory, segment_port
    );
}

/// One message for a durable subscriber on each of three nodes.
fn scenario() -> Scenario {
    let mut scenario = Scenario::cluster("diagnosis", 1, 3, 1, 3);
    scenario.phases.safety_ms = 5_000;
    for node in 1..=3 {
        let spec = ClientSpec::durable(&format!("client{node}"), Version::V5);
        let client = scenario.client(ClientSpec { nodes: vec![NodeId(node)], ..spec });
        let filters = vec![Subscription::plain("t", Qos::AtLeastOnce)];
        scenario.step(
            When::At(Instant::from_millis(3_000)),
            client,
            Action::Subscribe { filters, subscription_id: None },
        );
        if node == 1 {
            let publish = Action::Publish(PublishSpec::new("t", Qos::AtLeastOnce));
            scenario.step(When::At(Instant::from_millis(4_000)), client, publish);
        }
    }
    scenario
}

fn judge_in(scenario: &Scenario, opener: &dyn Opener) -> Trial {
    let family = families::find("cluster-swarm").expect("the family exists");
    trial::judge(family, scenario, &sim::run(scenario, opener, RunOptions::default()))
}

fn judge(opener: &dyn Opener) -> Trial {
    judge_in(&scenario(), opener)
}

fn diagnose(kind: &'static str, replacement: Option<&'static [u8]>) -> Diagnosis {
    diagnose_in(&scenario(), Tampering { kind, replacement })
}

fn diagnose_in(scenario: &Scenario, opener: Tampering) -> Diagnosis {
    let mut trial = judge_in(scenario, &opener);
    let causes = trial.causes();
    let diagnosis = trial.diagnose(scenario, &opener).unwrap_or_else(|| panic!("no diagnosis of {causes:?}"));
    assert_eq!(trial.causes(), causes, "a diagnosis changes no verdict");
    assert_eq!(trial.finding().and_then(|it| it.because.diagnosed_cause()), Some(&*diagnosis.cause));
    diagnosis
}

#[test]
fn every_question_names_existing_invariants() {
    for name in QUESTIONS.iter().flat_map(|(_, names)| *names) {
        assert!(checkers::ALL.iter().any(|checker| checker.name == *name), "{name}");
    }
}

#[test]
fn probes_do_not_change_a_run() {
    let (outcome, probes) = sim::run_probed(&scenario(), &Production, RunOptions::default());
    let mut trial = judge(&Production);
    assert!(!probes.is_empty());
    assert_eq!((trial.trace, trial.ending()), (outcome.trace, Ending::Holds));
    assert_eq!(trial.diagnose(&scenario(), &Production), None);
}

#[test]
fn a_lost_message_is_traced_to_its_push() {
    let Diagnosis { cause, steps } = diagnose("Push:", None);
    assert!(
        cause.contains("waits at position 0 of the queue") && cause.contains("never reached node"),
        "{cause}"
    );
    assert!(steps.iter().any(|(_, step)| step.ends_with("carries p0.0: Accepted")));
}

#[test]
fn an_unanswered_request_is_traced_to_its_frame() {
    let cause = diagnose("Request: Subscribe", None).cause;
    assert!(cause.contains("(Subscribe) was never applied") && cause.contains("did not arrive"), "{cause}");
    let cause = diagnose("Answer: Subscribed", None).cause;
    assert!(cause.contains("(Subscribe) was applied as entry") && cause.contains("was lost"), "{cause}");
}

#[test]
fn a_missing_retained_message_is_traced_to_its_push() {
    let mut scenario = scenario();
    for step in &mut scenario.steps {
        if let Action::Publish(publish) = &mut step.action {
            (publish.retain, step.when) = (true, When::At(Instant::from_millis(2_000)));
        }
    }
    let cause = diagnose_in(&scenario, Tampering { kind: "Push:", replacement: None }).cause;
    assert!(cause.contains("waits at position 0 of the queue"), "{cause}");
}

#[test]
fn a_rejected_frame_has_a_reason() {
    let cause = diagnose("Push:", Some(b"\xff")).cause;
    assert!(cause.contains("cannot be decoded"), "{cause}");
}

#[test]
fn a_run_that_cannot_be_repeated_keeps_its_violations() {
    let mut trial = judge(&Tampering { kind: "Push:", replacement: None });
    let before = trial.clone();
    assert_ne!(trial.ending(), Ending::Holds);
    assert_eq!((trial.diagnose(&scenario(), &Production), &trial), (None, &before));
}
