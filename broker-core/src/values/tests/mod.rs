//! Tests of the evaluation. Times are seconds since the creation of the rule.

mod excursions;
mod properties;
mod rules;

use super::{
    ActiveRule, MonitorTime, RuleSet, ValueAlert, ValueFinding, ValueMonitor, ValueReport, ValueRule,
};
use crate::archive::inventory::HOUR_MS;
use crate::archive::row::Row;
use crate::archive::tail::TailRequest;
use std::sync::Arc;

/// An hour in 2027.
const START_MS: i64 = 500_000 * HOUR_MS;
const TOPIC: &str = "lab/1";

/// A monitor with one rule, and the archive of its topic.
struct Holder {
    monitor: ValueMonitor,
    rows: Vec<Row>,
}

fn freezer(for_s: u32) -> ValueRule {
    ValueRule { filter: "lab/+".into(), field: "c".into(), above: Some(-70.0), for_s, ..ValueRule::default() }
}

fn door(for_s: u32) -> ValueRule {
    ValueRule { filter: "lab/+".into(), is: Some("open".into()), for_s, ..ValueRule::default() }
}

/// The payload of a freezer that states its time.
fn measured(time_s: i64, celsius: i64) -> String {
    format!(r#"{{"ts":{},"c":{celsius}}}"#, START_MS + time_s * 1_000)
}

fn time(now_s: i64) -> MonitorTime {
    MonitorTime { monotonic_ms: now_s * 1_000, wall_ms: START_MS + now_s * 1_000, age_ms_max: 6_000 }
}

impl Holder {
    fn new(rule: ValueRule) -> Self {
        let mut monitor = ValueMonitor::default();
        monitor.set_rules(vec![Arc::new(ActiveRule::new(rule, START_MS).unwrap())]);
        Holder { monitor, rows: Vec::new() }
    }

    fn publish(&mut self, now_s: i64, payload: &str) {
        let row = Row {
            topic: TOPIC.into(),
            arrived_ms: START_MS + now_s * 1_000,
            id: self.rows.len() as i64,
            qos: 1,
            retain: false,
            properties: None,
            payload: payload.to_owned().into(),
        };
        self.monitor.on_row(&row, time(now_s));
        self.rows.push(row);
    }

    /// A holder that has loaded the same rows from its file.
    fn restarted(&self, now_s: i64) -> Holder {
        let mut monitor = ValueMonitor::default();
        let rules =
            Arc::new(RuleSet { rules: monitor.set_rules(self.monitor.rules().to_vec()), unreadable: 0 });
        let request = TailRequest { demand: rules.clone(), since_ms: time(now_s).recent_ms(), after: None };
        let page = request.page::<()>(&[TOPIC], &mut |_, length| {
            let recent = self.rows.partition_point(|row| row.arrived_ms < length.since_ms);
            Ok(self.rows[recent.min(self.rows.len().saturating_sub(length.rows))..].to_vec())
        });
        monitor.load(&rules, (None, &page.unwrap()), &[], time(now_s));
        Holder { monitor, rows: self.rows.clone() }
    }

    fn report(&self, now_s: i64, is_current: bool, firing: &[ValueAlert]) -> ValueReport {
        let mut report = ValueReport::default();
        let is_firing = |name: &str, _: &str| firing.iter().any(|alert| alert.name() == name);
        self.monitor.observe(now_s * 1_000, is_current, &is_firing, &mut report);
        report
    }

    /// The findings of a current holder, such as `out since 10; past unreadable 3..5`.
    fn at(&self, now_s: i64) -> String {
        describe(&self.report(now_s, true, &[]))
    }
}

fn describe(report: &ValueReport) -> String {
    let seconds = |time_ms: i64| (time_ms - START_MS) / 1_000;
    let name = |it: &ValueFinding| if it.alert == ValueAlert::OutOfRange { "out" } else { "unreadable" };
    let current =
        report.current.iter().map(|it| format!("{} since {}", name(it), seconds(it.excursion.since_ms)));
    let past = report.past.iter().map(|it| {
        let kind = if it.excursion.is_late { "late" } else { "past" };
        format!("{kind} {} {}..{}", name(it), seconds(it.excursion.since_ms), seconds(it.excursion.until_ms))
    });
    Vec::from_iter(current.chain(past)).join("; ")
}
