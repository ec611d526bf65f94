//! A state-machine property test of the broker against an executable reference model of MQTT.
//!
//! | module | role |
//! |---|---|
//! | `script` | generates and shrinks operations |
//! | `quota` | the low limit that a script reaches |
//! | `transitions` | the operator's harmless actions, in the middle of which clients act |
//! | `driver`, `client` | run the operations on the broker and the model |
//! | `model`, `sessions`, `queue` | the model |
//! | `journal`, `requests`, `cause` | explain a mismatch |
//! | `choices` | enumerates the choices that MQTT leaves to the broker |
//!
//! The check does not compare:
//!
//! - Values that the broker chooses: packet identifiers of first deliveries, outbound aliases, reason strings and
//!   assigned identifiers. They must only be valid.
//! - The order across topics, QoS levels or shared subscriptions, which MQTT does not define.
//! - The order of a QoS 0 publish and an older retained message for the next SUBSCRIBE, which does not wait for
//!   that publish.
//! - The options of a message in transit while its subscription is replaced. Old and new are both allowed.
//! - QoS 0 for an offline session, and the reason code 0x10. Both are optional.
//! - Times within 250 ms, because timers have a resolution.
//! - Queue limits of clean sessions, `outbox_bytes_max`, access rules and keep-alive timeouts. The history
//!   checkers cover them.

mod cause;
mod choices;
mod client;
mod describe;
mod driver;
mod journal;
mod model;
mod queue;
mod quota;
mod requests;
mod script;
mod sessions;
mod transitions;

use super::CheckReport;
use cause::MismatchInspector;
use driver::{ScriptDriver, StopReason};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use script::{Request, Script, ScriptOperation};
use sim::panics::guarded;
use sim::scenario::Architecture;

/// Bounds the time that shrinking takes.
const SHRINK_RUNS_MAX: u32 = 4_000;

/// Runs the script of `seed`, and removes the unnecessary operations if it fails. With `verbose`, the
/// remaining operations are simplified too, and a script that passes also has a transcript.
pub(super) fn check(architecture: Architecture, seed: u64, verbose: bool) -> CheckReport {
    let run = |script: &Script, transcript: Option<&mut Vec<String>>| match guarded(|| {
        ScriptDriver::run(architecture, seed, script, transcript, None)
    }) {
        Ok(Ok(()) | Err(StopReason::TooManyStates)) => None,
        Ok(Err(StopReason::Mismatch(mismatch))) => Some(mismatch),
        Err(panic) => Some(format!("panic: {panic}")),
    };
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let has_quota = seed % 2 == 1 && !matches!(architecture, Architecture::Federated(_));
    let has_transitions = seed / 2 % 4 == 1 && matches!(architecture, Architecture::Ownership { .. });
    let tree = script::script(has_quota, has_transitions)
        .new_tree(&mut runner)
        .expect("the strategy rejects no value");
    let mut script = tree.current();
    if let Some(original) = run(&script, None) {
        // A smaller script can fail for an unrelated reason, which is not the failure of this seed.
        let fails = |script: &Script| run(script, None).is_some_and(|it| symptom(&it) == symptom(&original));
        script = remove_operations(if verbose { simplify(tree, fails) } else { script }, fails);
        let mut unlimited = script.clone();
        if unlimited.deployment.quota.take().is_some() && fails(&unlimited) {
            script = remove_operations(unlimited, fails);
        }
    } else if !verbose {
        return CheckReport::default();
    }
    let mut lines = vec![format!("{:?}", script.deployment)];
    let mismatch = run(&script, Some(&mut lines));
    let steps: Vec<&str> = script.operations.iter().flat_map(step_names).collect();
    let quota = script.deployment.quota.map(|quota| format!(", only with {quota}")).unwrap_or_default();
    let violation = mismatch.map(|mismatch| {
        let cause = diagnose(architecture, seed, &script, &mismatch).unwrap_or_default();
        format!("{mismatch}{quota} (after: {}){cause}", steps.join(", "))
    });
    CheckReport { lines, violation }
}

/// Classifies a mismatch as a panic, a missing packet or an unexpected packet.
fn symptom(mismatch: &str) -> Option<&'static str> {
    ["panic: ", ") did not receive ", ") received "].into_iter().find(|phrase| mismatch.contains(phrase))
}

/// Reruns a failed script with an inspector, and returns the suffix that explains its `mismatch`.
fn diagnose(architecture: Architecture, seed: u64, script: &Script, mismatch: &str) -> Option<String> {
    match guarded(|| ScriptDriver::run(architecture, seed, script, None, Some(MismatchInspector::install())))
    {
        Ok(Err(StopReason::Mismatch(explained))) => explained.strip_prefix(mismatch).map(str::to_owned),
        // The rerun panicked or gave another mismatch, so the failure is reported without an explanation.
        _ => None,
    }
}

/// Returns the simplest failing script that proptest finds.
fn simplify(mut tree: impl ValueTree<Value = Script>, fails: impl Fn(&Script) -> bool) -> Script {
    let mut simplest = tree.current();
    let mut has_candidate = tree.simplify();
    for _ in 0..SHRINK_RUNS_MAX {
        if !has_candidate {
            break;
        }
        let candidate = tree.current();
        has_candidate = match fails(&candidate) {
            true => {
                simplest = candidate;
                tree.simplify()
            }
            false => tree.complicate() || tree.simplify(),
        };
    }
    simplest
}

/// Removes ever shorter ranges of operations, as long as the script still fails.
fn remove_operations(mut script: Script, fails: impl Fn(&Script) -> bool) -> Script {
    for length in [16, 4, 1, 1] {
        for start in (0..script.operations.len()).step_by(length).rev() {
            let mut candidate = script.clone();
            candidate.operations.drain(start..script.operations.len().min(start + length));
            if fails(&candidate) {
                script = candidate;
            }
        }
    }
    script
}

fn step_names(operation: &ScriptOperation) -> Vec<&'static str> {
    let request_name = |request: &Request| match request {
        Request::Publish { packet, .. } if packet.retain => "publish retained",
        Request::Publish { .. } => "publish",
        Request::Resend => "resend",
        Request::Release => "release",
        Request::Subscribe { .. } => "subscribe",
        Request::Unsubscribe { .. } => "unsubscribe",
        Request::Acknowledge { .. } => "acknowledge",
        Request::Ping => "ping",
    };
    match operation {
        ScriptOperation::Connect { packet, .. } if packet.will.is_some() => vec!["connect with will"],
        ScriptOperation::Connect { .. } => vec!["connect"],
        ScriptOperation::Send { requests, .. } => requests.iter().map(request_name).collect(),
        ScriptOperation::End { .. } => vec!["disconnect"],
        ScriptOperation::Wait { .. } => vec!["wait"],
        ScriptOperation::Restart { .. } => vec!["restart"],
        ScriptOperation::Transitions(_) => vec!["transition"],
    }
}
