//! The violations of the lab's requirements, by requirement and by the consumer that is affected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A requirement of the lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::experiments::lab) enum Rule {
    Connected,
    Acknowledged,
    Delivered,
    DeviceState,
    CurrentState,
    Ordered,
    NoGap,
    NoFalseAlert,
    HealthyNodeKeepsClients,
    AcknowledgedInTime,
    MovedInTime,
    NoClientError,
}

/// The description of each case, by rule and subject. The subject is empty if a rule has none.
#[derive(Clone, Debug, Default)]
pub(in crate::experiments::lab) struct LabViolations(BTreeMap<Rule, BTreeMap<String, Vec<String>>>);

impl LabViolations {
    pub(super) fn add(&mut self, rule: Rule, case: String) {
        self.add_for(rule, String::new(), case);
    }

    pub(super) fn add_for(&mut self, rule: Rule, subject: String, case: String) {
        self.0.entry(rule).or_default().entry(subject).or_default().push(case);
    }

    pub(in crate::experiments::lab) fn extend(&mut self, other: &LabViolations) {
        other.cases().for_each(|(rule, subject, case)| self.add_for(rule, subject.clone(), case.clone()));
    }

    /// The cases that are not among the `known` ones.
    pub(in crate::experiments::lab) fn without(&self, known: &LabViolations) -> LabViolations {
        let (known, mut new) = (known.cases().collect::<BTreeSet<_>>(), LabViolations::default());
        for (rule, subject, case) in self.cases().filter(|case| !known.contains(case)) {
            new.add_for(rule, subject.clone(), case.clone());
        }
        new
    }

    pub(in crate::experiments::lab) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of cases in which one of `rules` is violated.
    pub(in crate::experiments::lab) fn count(&self, rules: &[Rule]) -> usize {
        self.cases().filter(|(rule, ..)| rules.contains(rule)).count()
    }

    /// Every case, one per line.
    pub(in crate::experiments::lab) fn log(&self) -> String {
        self.cases().map(|(rule, _, case)| format!("{}: {case}\n", rule.cases())).collect()
    }

    pub(super) fn cases(&self) -> impl Iterator<Item = (Rule, &String, &String)> {
        self.0.iter().flat_map(|(rule, subjects)| {
            subjects
                .iter()
                .flat_map(move |(subject, cases)| cases.iter().map(move |case| (*rule, subject, case)))
        })
    }
}

impl Rule {
    fn cases(self) -> &'static str {
        match self {
            Rule::Connected => "clients that are not connected or not subscribed",
            Rule::Acknowledged => "unacknowledged messages",
            Rule::Delivered => "missing deliveries",
            Rule::DeviceState => "wrong device states",
            Rule::CurrentState => "outdated presence states or readings",
            Rule::Ordered => "reordered messages",
            Rule::NoGap => "gaps in clean sessions that have ended",
            Rule::NoFalseAlert => "silence alerts for publishing devices",
            Rule::HealthyNodeKeepsClients => "disconnects at a healthy node",
            Rule::AcknowledgedInTime => "late acknowledgements",
            Rule::MovedInTime => "moved devices that published too late",
            Rule::NoClientError => "lost sessions or unexpected packets",
        }
    }
}

/// One line for each rule and one for each of its subjects, each preceded by a line break.
impl fmt::Display for LabViolations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (rule, subjects) in &self.0 {
            write!(f, "\n  {}: {}", rule.cases(), self.count(&[*rule]))?;
            for (subject, cases) in subjects {
                if !subject.is_empty() {
                    write!(f, "\n    {subject}: {}", cases.len())?;
                }
                write!(f, "; the first: {}", cases[0])?;
            }
        }
        Ok(())
    }
}
