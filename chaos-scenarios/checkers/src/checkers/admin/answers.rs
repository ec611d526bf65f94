//! Checks when and how commands are answered.

use crate::checkers::cases::is_judged;
use crate::checkers::causes::may_refuse_operator;
use crate::checkers::{Verdict, Violation};
use crate::model::admin::AdminRequest;
use crate::model::availability::{Availability, RequiredShards, before, deadline};
use crate::model::{Model, SETTLING};
use broker_core::internal::admin::AdminError;
use sim::scenario::FaultKind;

pub(super) fn check(model: &Model<'_>) -> Verdict {
    let requests = &model.faults.admin.requests;
    Verdict::first(model.availability().and_then(|availability| {
        requests.iter().find_map(|request| {
            let problem =
                late(model, availability, request).or_else(|| failed(model, availability, request))?;
            let what = format!("the command to {} at node {} {problem}", request.command, request.node);
            let index = request.answer.map_or(request.submitted, |(index, ..)| index);
            Some(Violation::at(model, index, what).after([request.submitted]))
        })
    }))
}

fn late(model: &Model<'_>, availability: &Availability, request: &AdminRequest<'_>) -> Option<String> {
    let (faults, from) = (&model.faults, request.submitted_at);
    let exit = faults.downs.iter().find(|down| down.node == request.node && down.index > request.submitted);
    let until = request.answer.map(|(_, at, _)| at).or(exit.map(|down| down.at)).unwrap_or(faults.last_at);
    let bound = availability.budget.connack() + availability.queueing(from).max(availability.queueing(until));
    let due_at = deadline(from, bound, availability.outages(request.node, RequiredShards::All, from));
    let is_judged = is_judged!(model, "commands",
        until > from + bound && until <= due_at => "a shard was unavailable",
        request.answer.is_none() && until <= due_at => "the process ended",
    );
    let waited_s = until.saturating_since(from).as_secs_f64();
    (is_judged && until > due_at).then(|| format!("had no answer for {waited_s:.3} s"))
}

fn failed(model: &Model<'_>, availability: &Availability, request: &AdminRequest<'_>) -> Option<String> {
    let (_, at, result) = request.answer?;
    let (error, faults) = (result.as_ref().err()?, &model.faults);
    let has_cause = match error {
        AdminError::RetainedFull => request.message().is_some_and(|it| it.retain && it.tag.is_some()),
        AdminError::QueueFull => request
            .message()
            .is_some_and(|it| may_refuse_operator(model, it.topic, (request.submitted_at, at))),
        AdminError::DiskFull => faults.windows.iter().any(|window| {
            window.from <= at
                && matches!(window.kind, FaultKind::DiskFull { .. } | FaultKind::SmallDisk { .. })
        }),
        AdminError::Unavailable | AdminError::Undecided => {
            let from = before(request.submitted_at, SETTLING);
            let outages = availability.outages(request.node, RequiredShards::All, from);
            (faults.is_cluster() && model.reported_level(request.node, request.submitted).is_none())
                || outages.iter().any(|(begin, _)| *begin <= at)
                || availability.impaired(from, at).next().is_some()
        }
        _ => false,
    };
    (is_judged!(model, "failed commands") && !has_cause).then(|| format!("failed without a cause: {error}"))
}
