//! Members with instant links, disks and channels. The simulator tests the hand-over under faults.

use super::{
    AlertOutput, AlertScope, AlertTable, Alerter, AttemptResult, Channel, Condition, Notification,
    Observation, PastCondition, ReadingPosition,
};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

struct Cluster {
    members: Vec<Alerter>,
    observations: Vec<Observation>,
    second: u64,
    has_hung_disks: bool,
    stored: AlertTable,
    respond: fn(&str, &Notification, u64) -> AttemptResult,
    /// Each attempt, as `SECOND NODE CHANNEL SUBJECT STATE OCCURRENCE`.
    attempts: Vec<String>,
}

impl Cluster {
    fn new(size: u32, channels: &[&str]) -> Self {
        let member = |node| {
            let mut alerter = Alerter::new(NodeId(node), AlertTable::default(), SECOND, Instant::ZERO, 1);
            alerter.set_members((1..=size).map(NodeId).collect());
            alerter.set_channels(channels.iter().map(|id| channel(id)).collect());
            alerter
        };
        Cluster {
            members: (1..=size).map(member).collect(),
            observations: vec![Observation::default(); size as usize],
            second: 0,
            has_hung_disks: false,
            stored: AlertTable::default(),
            respond: |_, _, _| AttemptResult::Accepted,
            attempts: Vec::new(),
        }
    }

    fn observe_everywhere(&mut self, conditions: &[Condition]) -> &mut Self {
        self.observations.iter_mut().for_each(|it| it.conditions = conditions.to_vec());
        self
    }

    /// Runs up to `second`, and returns the attempts meanwhile.
    fn run(&mut self, second: u64) -> Vec<String> {
        while self.second < second {
            self.second += 1;
            let now = Instant::ZERO + SECOND * self.second as u32;
            for (member, observation) in
                self.members.iter_mut().zip(&self.observations).filter(|_| self.second.is_multiple_of(5))
            {
                member.observe(now, 1_000 * self.second, observation.clone());
            }
            while (0..self.members.len()).filter(|index| self.execute(*index, now)).count() > 0 {}
        }
        std::mem::take(&mut self.attempts)
    }

    fn execute(&mut self, index: usize, now: Instant) -> bool {
        let (node, outputs) = (NodeId(index as u32 + 1), self.members[index].take_outputs(now));
        for output in outputs.iter().cloned() {
            match output {
                AlertOutput::Send(to, message) => {
                    self.members[to.0 as usize - 1].on_message(now, node, message);
                }
                AlertOutput::Save(_) if self.has_hung_disks => {}
                AlertOutput::Save(table) => {
                    self.stored = (*table).clone();
                    self.members[index].on_saved(true);
                }
                AlertOutput::Notify { channel, notification } => {
                    let Notification { about, is_firing, occurrence, .. } = &notification;
                    let state = if *is_firing { "firing" } else { "resolved" };
                    self.attempts
                        .push(format!("{} {node} {channel} {about} {state} {occurrence}", self.second));
                    let result = (self.respond)(&channel, &notification, self.second);
                    self.members[index].on_attempted(now, &channel, result);
                }
            }
        }
        !outputs.is_empty()
    }
}

fn channel(id: &str) -> Channel {
    Channel { id: id.to_owned(), destination: "server".to_owned(), expires_alerts: id == "expiring" }
}

fn shared(about: &str) -> Condition {
    Condition { scope: AlertScope::Cluster, ..Condition::new("test", about.to_owned(), "text".to_owned()) }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_condition_that_all_members_observe_is_notified_once_after_its_delay() {
    let mut cluster = Cluster::new(3, &["hook"]);
    let delayed = [Condition { delay: SECOND * 10, ..shared("a") }];
    assert_eq!(cluster.observe_everywhere(&delayed).run(12), NOTHING);
    assert_eq!(cluster.observe_everywhere(&[]).run(17), NOTHING);
    assert_eq!(cluster.observe_everywhere(&delayed).run(40), ["30 1 hook a firing 1"]);
    assert_eq!(cluster.observe_everywhere(&[]).run(47), NOTHING);
    assert_eq!(cluster.members[0].active().count(), 0, "an ended condition is not shown");
    assert_eq!(cluster.observe_everywhere(&delayed).run(60), NOTHING, "the condition flaps");
    assert_eq!(cluster.observe_everywhere(&[]).run(100), ["75 1 hook a resolved 1"]);
}

#[test]
fn an_alert_is_not_resolved_while_no_member_can_judge_it() {
    for (undecided, is_impaired) in [(vec!["test"], false), (Vec::new(), true)] {
        let mut cluster = Cluster::new(3, &["hook"]);
        cluster.observe_everywhere(&[shared("a")]).run(20);
        cluster.observations.fill(Observation { undecided, is_impaired, ..Observation::default() });
        assert_eq!(cluster.run(100), NOTHING);
        cluster.observations[2] = Observation::default();
        assert_eq!(cluster.run(200), ["115 1 hook a resolved 1"]);
    }
}

#[test]
fn each_rise_of_the_stage_is_notified_but_at_most_once_a_minute() {
    let mut cluster = Cluster::new(3, &["hook"]);
    let steps = [(0, 20), (1, 40), (2, 60), (2, 100), (0, 160), (1, 200)];
    let attempts = steps.map(|(stage, until)| {
        cluster.observe_everywhere(&[Condition { stage, ..shared("a") }]).run(until).len()
    });
    assert_eq!(attempts, [1, 1, 0, 1, 0, 1]);
}

#[test]
fn a_past_condition_is_reported_once_unless_an_alert_has_covered_it() {
    let past = |offset| {
        let position = |offset| ReadingPosition { arrived_ms: 7, offset };
        vec![PastCondition {
            condition: shared("a"),
            raised_at: position(offset),
            ended_at: position(offset + 5),
        }]
    };
    let mut cluster = Cluster::new(3, &["hook"]);
    cluster.observations[0].past = past(10);
    assert_eq!(cluster.run(30), ["10 1 hook a resolved 1"]);
    cluster.observations[1].past = past(12);
    assert_eq!(cluster.observe_everywhere(&[shared("a")]).run(50), ["35 1 hook a firing 2"]);
    cluster.observations[2].past = past(20);
    assert_eq!(cluster.observe_everywhere(&[]).run(100), ["65 1 hook a resolved 2"]);
    cluster.observations[2].past = past(30);
    assert_eq!(cluster.run(200), ["105 3 hook a resolved 3"]);
}

#[test]
fn a_refused_or_failing_notification_delays_no_other_and_is_never_dropped() {
    let mut cluster = Cluster::new(1, &["gone", "here"]);
    cluster.respond = |channel, notification, second| match (channel, &*notification.about) {
        ("gone", "a") => AttemptResult::Refused,
        ("here", "a") if second < 7 => AttemptResult::Failed(Duration::ZERO),
        _ => AttemptResult::Accepted,
    };
    let attempts = cluster.observe_everywhere(&[shared("a"), shared("b")]).run(200);
    let times = |channel: &str, about: &str| {
        let matching = attempts.iter().filter(|it| it.contains(&format!(" {channel} {about} ")));
        Vec::from_iter(matching.filter_map(|it| it.split(' ').next())).join(" ")
    };
    assert_eq!([times("gone", "a"), times("gone", "b")], ["5 6 36 66 96 126 156 186", "5"]);
    assert_eq!([times("here", "a"), times("here", "b")], ["5 6 7", "6"]);
}

#[test]
fn a_requested_pause_is_respected_up_to_half_an_hour() {
    let mut cluster = Cluster::new(1, &["hook"]);
    cluster.respond =
        |_, _, second| AttemptResult::Failed(if second < 10 { SECOND * 40 } else { Duration::MAX });
    let attempts = cluster.observe_everywhere(&[shared("a")]).run(2_000);
    assert_eq!(attempts, [5, 45, 1_845].map(|second| format!("{second} 1 hook a firing 1")));
}

#[test]
fn only_a_channel_that_expires_alerts_gets_them_each_minute() {
    let mut cluster = Cluster::new(3, &["expiring", "hook"]);
    assert_eq!(cluster.observe_everywhere(&[shared("a")]).run(20).len(), 2);
    assert_eq!(cluster.run(150), ["60 1 expiring a firing 1", "120 1 expiring a firing 1"]);
}

#[test]
fn a_new_channel_gets_the_firing_alerts_and_no_earlier_resolution() {
    let mut cluster = Cluster::new(3, &[]);
    cluster.observe_everywhere(&[shared("a"), shared("b")]).run(20);
    cluster.observe_everywhere(&[shared("b")]).run(60);
    cluster.members[2].set_channels(vec![channel("hook")]);
    assert_eq!(cluster.run(100), ["61 3 hook b firing 1"]);
}

#[test]
fn hung_disks_delay_an_alert_by_seconds() {
    let mut cluster = Cluster::new(3, &["hook"]);
    cluster.has_hung_disks = true;
    cluster.observations[1].conditions = vec![shared("a")];
    assert_eq!(cluster.run(30), ["14 2 hook a firing 1"]);
}

#[test]
fn an_imported_alert_is_sent_only_if_in_doubt_and_is_resolved() {
    let mut cluster = Cluster::new(1, &["hook"]);
    for (about, is_delivered) in [("a", true), ("b", false), ("ended", false)] {
        let alert =
            Notification { alert: "test".to_owned(), about: about.to_owned(), ..Notification::default() };
        cluster.members[0].import(&alert, is_delivered);
    }
    let attempts = cluster.observe_everywhere(&[shared("a"), shared("b")]).run(40);
    assert_eq!(attempts, ["5 1 hook b firing 1", "30 1 hook ended resolved 1"]);
    assert_eq!(cluster.observe_everywhere(&[]).run(60), ["55 1 hook a resolved 1", "55 1 hook b resolved 1"]);
}

#[test]
fn the_table_is_bounded_and_an_evicted_alert_continues_its_numbers() {
    let mut cluster = Cluster::new(1, &[]);
    let long = |number: u32| shared(&format!("{number:é>40000}"));
    cluster.observe_everywhere(&Vec::from_iter((0..400).map(long))).run(20);
    assert!(cluster.members[0].is_firing("test", &long(0).about));
    cluster.observe_everywhere(&[]).run(60);
    assert_eq!(cluster.stored.records.len(), 300);
    assert!(serde_json::to_string(&cluster.stored).expect("JSON").len() < 300 * 1_000);
    cluster.members[0].set_channels(vec![channel("hook")]);
    assert_eq!(cluster.observe_everywhere(&[shared("a")]).run(70), ["65 1 hook a firing 2"]);
}

#[test]
fn the_stored_table_keeps_its_format() {
    let mut cluster = Cluster::new(1, &["hook"]);
    cluster.observe_everywhere(&[shared("a")]).run(10);
    let stored = concat!(
        r#"{"records":{"test a":{"version":{"sequence":1,"reminders":0},"details":{"since_ms":5000,"reporter":1,"#,
        r#""is_local":false,"changed_ms":5000,"stage":0,"text":"text","reading":null,"link":null},"covered":null,"#,
        r#""deliveries":{"hook":{"claims":{"1":[0,20003]},"receipt":{"version":{"sequence":1,"reminders":0},"#,
        r#""opposite_claims":0}}}}},"evicted":0,"last_claims":{"1":5000}}"#
    );
    assert_eq!(serde_json::to_string(&cluster.stored).expect("JSON"), stored);
    assert_eq!(serde_json::from_slice::<AlertTable>(stored.as_bytes()).expect("valid"), cluster.stored);
}
