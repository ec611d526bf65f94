//! Turns the findings of the value rules into conditions. The core evaluates the rules.
//!
//! The text of a condition needs no right to read the topic, so only its `reading` has values from payloads.

use super::rules::quoted;
use super::value_quota::{AlertQuota, Phase};
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{AlertScope, Condition, Observation, PastCondition};
use broker_core::internal::values::{
    ActiveRule, Excursion, FiringTest, SampleValue, ValueAlert, ValueFinding, ValueReport,
};
use broker_core::time::{Duration, WallTime};
use quorate_common::calendar::utc_string;
use quorate_common::duration;
use quorate_common::noun::counted;
use std::collections::BTreeMap;
use std::net::SocketAddr;

const MANY_VALUE_ALERTS: &str = "many_value_alerts";
const RULE_INACTIVE: &str = "value_rule_inactive";
/// The number of topics that the summary names.
const NAMED_MAX: usize = 5;
/// How long a node must be unable to check values before that is an alert.
const PROBLEM_DELAY: Duration = Duration::from_secs(30);
/// The plot of a past excursion has at least this margin on both sides.
const PLOT_MARGIN_MS: i64 = 10 * 60_000;
const HOUR_MS: i64 = 3_600_000;

/// The node that describes the findings.
pub(super) struct Reporter<'a> {
    pub(super) node: NodeId,
    pub(super) dashboard: Option<&'a str>,
    pub(super) now_ms: i64,
}

/// Adds the conditions of `report` to `observation`.
pub(super) fn observe(
    report: &ValueReport,
    quota: &mut AlertQuota,
    reporter: &Reporter<'_>,
    is_firing: FiringTest<'_>,
    observation: &mut Observation,
) {
    let phase = |it: &ValueFinding| if it.is_recovering { Phase::Recovering } else { Phase::Violating };
    let current = report.current.iter().map(|it| (it, phase(it)));
    let findings = Vec::from_iter(current.chain(report.past.iter().map(|it| (it, Phase::Past))));
    let excursions = Vec::from_iter(findings.iter().map(|(it, phase)| {
        let (alert, about) = (it.alert.name(), it.rule.rule.subject(&it.topic));
        let is_firing = is_firing(alert, &about);
        ((alert, about, it.excursion.since_ms), *phase, is_firing)
    }));
    // Overlapping rules with one limit share their alerts.
    let (mut conditions, mut summarized) = (BTreeMap::new(), Vec::new());
    let admitted = quota.admit(&excursions, !report.is_undecided);
    for (((finding, phase), ((alert, about, _), ..)), is_own) in
        findings.into_iter().zip(excursions).zip(admitted)
    {
        let Excursion { raised_at, last_at: ended_at, .. } = finding.excursion;
        if !is_own {
            summarized.push(finding);
        } else if phase == Phase::Past {
            observation.past.push(PastCondition {
                condition: reporter.describe(finding, true),
                raised_at,
                ended_at,
            });
        } else {
            conditions.insert((alert, about), reporter.describe(finding, false));
        }
    }
    observation.conditions.extend(conditions.into_values().chain(summary(summarized)));
    if report.is_undecided {
        observation.undecided.extend([
            ValueAlert::OutOfRange.name(),
            ValueAlert::Unreadable.name(),
            MANY_VALUE_ALERTS,
        ]);
    }
    observation.conditions.extend(report.unarchived.iter().map(|rule| unarchived(rule)));
    observation.conditions.extend(report.problem.iter().map(|problem| {
        let text = format!("node {} does not check all value rules: {problem}", reporter.node);
        Condition {
            delay: PROBLEM_DELAY,
            ..Condition::new(RULE_INACTIVE, format!("node {}", reporter.node), text)
        }
    }));
}

impl Reporter<'_> {
    fn describe(&self, finding: &ValueFinding, is_past: bool) -> Condition {
        let (ValueFinding { alert, topic, excursion, .. }, rule) = (finding, &finding.rule.rule);
        let subject = match rule.field.as_str() {
            "" => quoted(topic),
            field => format!("{} of {}", quoted(field), quoted(topic)),
        };
        let state = match alert {
            ValueAlert::OutOfRange => rule.describe_limit(),
            ValueAlert::Unreadable => "unreadable".to_owned(),
        };
        let (since, until) = (utc(excursion.since_ms), utc(excursion.until_ms));
        let since = if excursion.preceded_ms.is_none() { format!("{since} or earlier") } else { since };
        let text = if is_past {
            let length = duration::format((excursion.until_ms - excursion.since_ms) as u64 / 1_000);
            let times =
                if excursion.count > 1 { format!(" {} times", excursion.count) } else { String::new() };
            let late = if excursion.is_late { "; this is over, and its readings arrived late" } else { "" };
            format!("{subject} was {state}{times} from {since} to {until} ({length}){late}")
        } else if finding.is_recovering {
            format!("{subject} was {state} from {since} to {until}; the alert ends once the value stays good")
        } else {
            format!("{subject} has been {state} since {since}")
        };
        Condition {
            reading: describe_values(finding, is_past),
            link: self.dashboard.map(|dashboard| self.link(dashboard, finding, is_past)),
            since_ms: Some(excursion.since_ms.max(0) as u64),
            scope: AlertScope::Cluster,
            stage: finding.stage,
            ..Condition::new(alert.name(), rule.subject(topic), text)
        }
    }

    /// The address of the plot. Every character that a chat service could take for markup is encoded.
    fn link(&self, dashboard: &str, finding: &ValueFinding, is_past: bool) -> String {
        let Excursion { since_ms, until_ms, .. } = finding.excursion;
        let margin_ms = PLOT_MARGIN_MS.max((until_ms - since_ms) / 2);
        let times = match self.now_ms - since_ms {
            _ if is_past => {
                format!("since={}&until={}", utc(since_ms - margin_ms), utc(until_ms + margin_ms))
            }
            age_ms if age_ms < 20 * HOUR_MS => "range=recent".to_owned(),
            _ => format!("since={}&until=now", utc(since_ms - margin_ms)),
        };
        let encode = |text: &str| {
            let encoded = String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            encoded.replace("%2F", "/").replace('*', "%2A").replace('_', "%5F")
        };
        let (topic, field) = (encode(&finding.topic), encode(&finding.rule.rule.field));
        format!("{dashboard}#history?topic={topic}&field={field}&{times}")
    }
}

/// Explains the end of an alert whose excursion has vanished without a good value.
#[derive(Default)]
pub(super) struct UncheckedExcursions(BTreeMap<(&'static str, String), ValueFinding>);

impl UncheckedExcursions {
    pub(super) fn observe(
        &mut self,
        report: &ValueReport,
        is_firing: FiringTest<'_>,
        observation: &mut Observation,
    ) {
        let key = |it: &ValueFinding| (it.alert.name(), it.rule.rule.subject(&it.topic));
        let mut vanished = std::mem::take(&mut self.0);
        self.0.extend(report.current.iter().map(|it| (key(it), it.clone())));
        vanished.retain(|key, _| is_firing(key.0, &key.1) && !self.0.contains_key(key));
        for past in &report.past {
            if vanished.get(&key(past)).is_some_and(|it| it.excursion.since_ms <= past.excursion.since_ms) {
                vanished.remove(&key(past));
            }
        }
        for ((alert, about), finding) in vanished.iter().filter(|_| !report.is_undecided) {
            let text = format!(
                "this limit no longer applies to the last value of {}, which may still be bad: the rule was changed or \
                 removed, or the readings were deleted or replaced",
                quoted(&finding.topic)
            );
            let Excursion { since_ms, raised_at, last_at: ended_at, .. } = finding.excursion;
            let condition = Condition {
                since_ms: Some(since_ms.max(0) as u64),
                ..Condition::new(alert, about.clone(), text)
            };
            observation.past.push(PastCondition { condition, raised_at, ended_at });
        }
        self.0.append(&mut vanished);
    }
}

/// The address of this node's dashboard that other machines most likely reach, among its `urls`.
pub(super) fn public_dashboard(urls: &[String], host_name: Option<&str>) -> Option<String> {
    let address = |url: &str| url.split('/').nth(2)?.parse::<SocketAddr>().ok();
    let url = urls
        .iter()
        .min_by_key(|url| address(url).map(|it| (it.ip().is_loopback(), it.ip().is_unspecified())))?;
    match address(url).filter(|address| address.ip().is_unspecified()) {
        Some(address) => {
            Some(url.replace(&address.to_string(), &format!("{}:{}", host_name?, address.port())))
        }
        None => Some(url.clone()),
    }
}

fn describe_values(finding: &ValueFinding, is_past: bool) -> Option<String> {
    let (Excursion { latest, extreme, .. }, rule) = (&finding.excursion, &finding.rule.rule);
    let show = |value: &SampleValue| match value {
        SampleValue::Number(_, unit) if unit.chars().all(|it| it.is_alphabetic() || "°%".contains(it)) => {
            value.text()
        }
        _ => value.text().map(|text| quoted(&text)),
    };
    if show(extreme).is_none() || rule.explain(extreme).is_some() {
        let why = rule.explain(extreme).unwrap_or(match extreme {
            SampleValue::Absent => "the payload lacks the field",
            _ => "the sensor reports no value",
        });
        return Some(
            show(extreme).map_or_else(|| why.to_owned(), |value| format!("the value is {value}, and {why}")),
        );
    }
    let (latest, extreme) = (show(latest)?, show(extreme)?);
    match (is_past, rule.is.is_none()) {
        (true, true) => Some(format!("its extreme was {extreme}")),
        (true, false) => None,
        (false, true) if latest != extreme => {
            Some(format!("the value is {latest}, and its extreme was {extreme}"))
        }
        (false, _) => Some(format!("the value is {latest}")),
    }
}

fn summary(mut findings: Vec<&ValueFinding>) -> Option<Condition> {
    findings.sort_by_key(|finding| -finding.excursion.raised_at.arrived_ms);
    // Each new excursion raises the stage, so that old ones cannot hide it.
    let stage = findings.first()?.excursion.raised_at.arrived_ms as u64;
    let names =
        Vec::from_iter(findings.iter().take(NAMED_MAX).map(|finding| quoted(&finding.topic))).join(", ");
    let text = format!(
        "beyond the limit on alerts, {} are or were recently out of range or unreadable; the latest are on {names}. \
         Check the rules in `quorate topics watched`",
        counted(findings.len() as u64, "more value")
    );
    Some(Condition {
        stage,
        scope: AlertScope::Cluster,
        ..Condition::new(MANY_VALUE_ALERTS, String::new(), text)
    })
}

fn unarchived(ActiveRule { rule, .. }: &ActiveRule) -> Condition {
    let text = format!(
        "the value rule for {} checks nothing, because its topics are not archived; run `quorate archive add`, or \
         remove the rule with `quorate topics unwatch`",
        quoted(&rule.filter)
    );
    Condition {
        scope: AlertScope::Cluster,
        ..Condition::new(RULE_INACTIVE, rule.subject(&rule.filter), text)
    }
}

/// The time in UTC, to the second.
fn utc(time_ms: i64) -> String {
    utc_string(WallTime::from_millis(time_ms.max(0) as u64 / 1_000 * 1_000)).replace(".000Z", "Z")
}

#[cfg(test)]
mod tests {
    use super::public_dashboard;

    #[test]
    fn a_link_names_an_address_that_other_machines_can_reach() {
        let choose = |urls: &[&str]| {
            public_dashboard(&Vec::from_iter(urls.iter().map(|it| (*it).to_owned())), Some("pi"))
        };
        let [local, any, named] = ["http://127.0.0.1:1/", "https://[::]:2/", "https://lab.example:3/"];
        assert_eq!(choose(&[local, any, named]).unwrap(), named);
        assert_eq!(choose(&[local, any]).unwrap(), "https://pi:2/");
        assert_eq!((choose(&[local]).unwrap().as_str(), choose(&[])), (local, None));
    }
}
