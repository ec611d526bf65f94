//! Diagnoses a failed run of a simulated cluster.
//!
//! The run is repeated with the core's probes switched on. The diagnosis follows the message, request or
//! session of the violation through the recorded steps, and names the stage at which its path departs
//! from the expected one. It reports observations only, and never changes a verdict.

mod buffers;
mod delivery;
mod describe;
mod evidence;
mod gateways;
mod loss;
mod outbox;
mod path;
mod queues;
mod refusals;
mod requests;
mod retained;
mod routes;
mod sessions;
#[cfg(test)]
mod tests;
mod writes;

pub(crate) use gateways::disagreement::is_disagreement;

use broker_core::membership::Placement;
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;
use chaos_checkers::model::Model;
use evidence::Evidence;
use gateways::{disagreement, leaders};
use sim::history::Tag;
use sim::scenario::{Architecture, Scenario};
use sim::{Opener, ProbeRecord, RunOptions, TraceHash, panics};

pub(crate) use describe::operation as describe_operation;

/// The number of violations of a run that are examined, in the order of their rank.
const VIOLATIONS_MAX: usize = 4;

/// The explanation of a violation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The stage that failed, in one sentence.
    pub cause: String,
    /// The path of the message or session through the cluster, in chronological order.
    pub steps: Vec<(Instant, String)>,
}

/// The question that a violation raises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    /// Why did the message never arrive?
    Lost,
    /// Why had the message not arrived at the time of the violation?
    Late,
    /// Why did the message arrive, or arrive again?
    Extra,
    /// Why did an older message follow a newer one?
    Reordered,
    /// Why did a subscription get an old retained message, or none?
    Retained,
    /// Why did the access rules not stop the message?
    Forbidden,
    /// Where did the message's expiry change?
    Expiry,
    /// Which deliveries exceeded the flow control window?
    Window,
    /// Why was the will or the end of the session early or late?
    Timer,
    /// Why did a superseded connection stay open?
    Takeover,
    /// Why was the request unanswered at the time of the violation?
    Unanswered,
    /// Does any request stay unanswered?
    Stuck,
    /// Why was the request refused, or the connection closed?
    Refused,
    /// Why was the frame rejected?
    Rejected,
    /// Why does the node report a wrong leader?
    WrongLeader,
    /// Why do a gateway and a leader disagree?
    Disagreement,
}

/// The invariants that have a diagnosis. The others name the faulty mechanism in their own message.
const QUESTIONS: [(Question, &[&str]); 16] = [
    (
        Question::Lost,
        &[
            "AckOwned",
            "NoSilentDrop",
            "Qos2NewAfterComp",
            "Qos1NewAfterAck",
            "ResumedRoutable",
            "KeepUntilExpiry",
            "SubackEffective",
            "ResubscribeNoLoss",
            "PacketsInTurn",
            "HeardOut",
            "WillSent",
        ],
    ),
    (Question::Late, &["NoGap", "DeliveredInTime"]),
    (
        Question::Extra,
        &[
            "Qos2NoDuplicate",
            "NoPublishAfterRel",
            "NoOtherResend",
            "NoExtraDelivery",
            "SharedOnce",
            "UnsubscribeStops",
            "CleanStartDiscards",
            "WillSuppressed",
        ],
    ),
    (Question::Reordered, &["Order"]),
    (Question::Retained, &["RetainedLatest", "RetainHandling"]),
    (Question::Forbidden, &["AclOnReplay"]),
    (Question::Expiry, &["MessageExpiry"]),
    (Question::Window, &["ReceiveMaximum", "Bounded"]),
    (Question::Timer, &["WillOnTime", "ExpiresOnTime", "DiscardAtExpiry", "Resume", "SessionPresentTrue"]),
    (Question::Takeover, &["OneConnection", "Fencing"]),
    (Question::Unanswered, &["ServedInTime", "AnsweredInTime"]),
    (Question::Stuck, &["Converges", "NoLeak"]),
    (Question::Refused, &["RefusalJustified", "NackJustified", "CloseJustified"]),
    (Question::Rejected, &["Understood"]),
    (Question::WrongLeader, &["TrueHealth"]),
    (Question::Disagreement, &["StateConsistent"]),
];

/// Diagnoses the run of `scenario` whose hash is `trace`. `violations` are the names and the violations
/// of its invariants, in the order of their rank. `None` if the run is not a simulated cluster, or shows
/// no failed stage.
pub(crate) fn diagnose(
    scenario: &Scenario,
    opener: &dyn Opener,
    trace: TraceHash,
    violations: &[(&str, &Violation)],
) -> Option<Diagnosis> {
    let Architecture::Ownership { shards, .. } = scenario.architecture else { return None };
    let (first, _) = violations.first()?;
    let asked = violations.iter().filter_map(|(name, violation)| Some((name, violation, question_of(name)?)));
    let mut asked = asked.take(VIOLATIONS_MAX).peekable();
    asked.peek()?;
    let explained = panics::guarded(|| {
        let (outcome, probes) = sim::run_probed(scenario, opener, RunOptions::default());
        if outcome.trace != trace {
            return None;
        }
        if let Some(cause) = evidence::rewritten_entry(&probes) {
            return Some(Diagnosis { cause, steps: Vec::new() });
        }
        let model = Model::new(scenario, &outcome.history);
        asked.find_map(|(name, violation, question)| {
            let mut diagnosis = explain(
                &model,
                &probes,
                Placement::new(shards).with_key_levels(scenario.founding_key().levels),
                violation,
                question,
            )?;
            if name != first {
                diagnosis.cause = format!("for {name}, which is violated too, {}", diagnosis.cause);
            }
            Some(diagnosis)
        })
    });
    explained.unwrap_or_else(|panic| {
        Some(Diagnosis {
            cause: format!("unknown, because the diagnosis panicked: {panic}"),
            steps: Vec::new(),
        })
    })
}

fn question_of(invariant: &str) -> Option<Question> {
    QUESTIONS.iter().find(|(_, names)| names.contains(&invariant)).map(|(question, _)| *question)
}

fn explain(
    model: &Model<'_>,
    probes: &[ProbeRecord],
    placement: Placement,
    violation: &Violation,
    question: Question,
) -> Option<Diagnosis> {
    let is_deadline = matches!(
        question,
        Question::Late | Question::Unanswered | Question::Stuck | Question::Refused | Question::Disagreement
    );
    let count = probes.partition_point(|record| !is_deadline || record.at <= violation.at);
    let evidence = &Evidence::new(model, &probes[..count], placement);
    // A violation names its client and its second message only in its text.
    let text = violation.statement();
    let named = text.split('\'').skip(1).step_by(2).find(|name| model.by_client_id.contains_key(name));
    let client = named.or_else(|| model.conns.get(&violation.conn?)?.client_id());
    let mut tags = text.split([' ', ',']).filter_map(|word| Tag::parse(word.as_bytes()));
    let (tag, other) = (violation.message, tags.find(|tag| Some(*tag) != violation.message));
    let cause = match question {
        Question::Lost | Question::Late => loss::explain(evidence, tag?, client?, text.contains("$share/")),
        Question::Extra => delivery::extra(evidence, tag?, violation.conn?),
        Question::Reordered => delivery::reordered(evidence, tag?, other?, violation.conn?),
        Question::Retained => {
            other.and_then(|newer| delivery::inverted(evidence, tag?, newer)).or_else(|| {
                retained::explain(evidence, tag?, evidence.connection(violation.conn?)?, violation.at)
            })
        }
        Question::Forbidden => writes::forbidden(evidence, tag?, violation.conn?),
        Question::Expiry => writes::expiry(evidence, tag?, violation.conn?),
        Question::Window => writes::window(evidence, violation),
        Question::Timer => sessions::timer(evidence, client?, violation),
        Question::Takeover => sessions::takeover(evidence, client?, violation),
        Question::Unanswered => {
            requests::unanswered(evidence, violation).or_else(|| requests::held_back(evidence, violation))
        }
        Question::Stuck => {
            outbox::stuck(evidence, violation).or_else(|| requests::unanswered(evidence, violation))
        }
        Question::Refused => refusals::explain(evidence, violation),
        Question::Rejected => requests::rejected(evidence),
        Question::WrongLeader => return leaders::misreported(evidence, violation),
        Question::Disagreement => return disagreement::explain(evidence, violation),
    }?;
    let cause = cause + &leaders::earlier_regression(evidence, violation.at);
    let steps = match (question, tag, client) {
        (Question::Unanswered | Question::Stuck | Question::Rejected | Question::Window, ..)
        | (_, None, None) => Vec::new(),
        (Question::Timer | Question::Takeover, _, Some(client)) | (_, None, Some(client)) => {
            path::of_session(evidence, client, violation.at)
        }
        (_, Some(tag), _) => {
            let second = other.filter(|_| matches!(question, Question::Reordered | Question::Retained));
            path::of_messages(evidence, [tag].into_iter().chain(second), client)
        }
    };
    Some(Diagnosis { cause, steps })
}
