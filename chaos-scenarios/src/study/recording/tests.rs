//! Tests of the model on synthetic recordings. Each reads the file back as `chaos compare` does.

use super::filters;
use super::model::TrafficModel;
use super::rate::PublishPattern;
use super::traffic::{RecordedTraffic, STREAMS_MAX};
use crate::study::deployment::{ClientGroup, Deployment};
use crate::study::experiment::Metric;
use crate::study::sweep::tests::measured;
use xxhash_rust::xxh64::xxh64;

/// Messages as time, topic, QoS and size.
#[derive(Default)]
struct TestWorkload {
    messages: Vec<(f64, String, u8, usize)>,
    draws: u64,
}

impl TestWorkload {
    /// A reproducible random number between 0 and 1.
    fn random(&mut self) -> f64 {
        self.draws += 1;
        xxh64(&self.draws.to_le_bytes(), 0) as f64 / u64::MAX as f64
    }

    /// Adds `count` devices, whose number replaces `*` in `topic`. `pause` maps the index of a message and a
    /// random number to the next pause. The devices start at random times long before the recording.
    fn devices(mut self, count: u32, topic: &str, bytes: usize, pause: &dyn Fn(u32, f64) -> f64) -> Self {
        for device in 0..count {
            let (mut time, mut index) = (-600.0 * (1.0 + self.random()), 0);
            while time < 300.0 {
                if time >= 0.0 {
                    self.messages.push((time, topic.replace('*', &device.to_string()), 1, bytes));
                }
                time += pause(index, self.random());
                index += 1;
            }
        }
        self
    }

    /// Records with one connection for each window of time.
    fn record(mut self, windows: &[(f64, f64)]) -> RecordedTraffic {
        self.messages.sort_by(|one, other| one.0.total_cmp(&other.0));
        let mut traffic = RecordedTraffic::default();
        for (from, until) in windows {
            let earlier = traffic.seconds;
            traffic.connections += 1;
            for (time, topic, qos, bytes) in self.messages.iter().filter(|m| (*from..*until).contains(&m.0)) {
                traffic.seconds = earlier + time - from;
                traffic.count(topic, *qos, false, *bytes);
            }
            traffic.seconds = earlier + until - from;
        }
        traffic
    }
}

const MINUTE: &[(f64, f64)] = &[(0.0, 60.0)];

fn poisson(mean_s: f64) -> impl Fn(u32, f64) -> f64 {
    move |_, random| -mean_s * random.ln()
}

fn parse(traffic: &RecordedTraffic) -> Deployment {
    let text = TrafficModel::of(traffic).to_toml();
    Deployment::parse(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn publishers(traffic: &RecordedTraffic) -> Vec<ClientGroup> {
    parse(traffic).clients.into_iter().filter(|group| group.publish.is_some()).collect()
}

/// Asserts the total rate in messages per second, and the timing of the busiest group.
#[track_caller]
fn assert_rate(traffic: &RecordedTraffic, expected: f64, tolerance: f64, timing: PublishPattern) {
    let rate: f64 = publishers(traffic).iter().map(|group| group.count as f64 / group.every_s).sum();
    let model = TrafficModel::of(traffic);
    assert!((rate / expected - 1.0).abs() <= tolerance, "expected {expected}/s:\n{}", model.summary());
    assert_eq!(model.publishers[0].timing, timing, "{}", model.summary());
}

/// A minute in which each topic has one message.
fn seen_once(topics: impl IntoIterator<Item = String>) -> RecordedTraffic {
    let messages = topics.into_iter().map(|topic| (1.0, topic, 0, 10)).collect();
    TestWorkload { messages, draws: 0 }.record(MINUTE)
}

#[test]
fn periodic_devices_are_exact_in_a_short_window() {
    for (count, period) in [(1, 0.5), (1, 17.0), (20, 25.0), (200, 40.0), (200, 50.0)] {
        let pause = |_, random: f64| period * (0.99 + 0.02 * random);
        let traffic = TestWorkload::default().devices(count, "lab/*/t", 8, &pause).record(MINUTE);
        assert_rate(&traffic, f64::from(count) / period, 0.01, PublishPattern::Periodic);
        assert_eq!(publishers(&traffic).len(), 1);
    }
}

#[test]
fn synchronised_devices_are_not_rounded_to_whole_messages() {
    let burst = |time| (0..50).map(move |device| (time, format!("lab/{device}"), 1, 8));
    let workload = TestWorkload { messages: [5.0, 45.0].into_iter().flat_map(burst).collect(), draws: 0 };
    assert_rate(&workload.record(MINUTE), 50.0 / 40.0, 0.01, PublishPattern::Periodic);
}

#[test]
fn random_and_jittered_traffic_is_within_ten_percent() {
    // With 2,400 messages or more, 10 % is about five standard deviations of a Poisson count.
    for (count, mean) in [(1, 0.02), (100, 2.0), (1_000, 25.0)] {
        let traffic = TestWorkload::default().devices(count, "door/*", 8, &poisson(mean)).record(MINUTE);
        assert_rate(&traffic, f64::from(count) / mean, 0.1, PublishPattern::Irregular);
        assert!(publishers(&traffic).len() <= 2, "{}", TrafficModel::of(&traffic).summary());
    }
    let traffic =
        TestWorkload::default().devices(500, "a/*", 8, &|_, random| 30.0 * (0.5 + random)).record(MINUTE);
    assert_rate(&traffic, 500.0 / 30.0, 0.1, PublishPattern::Irregular);
}

#[test]
fn bursts_count_with_their_pauses() {
    let bursts = |every_s: f64| move |index, _| if index % 10 == 9 { every_s - 0.09 } else { 0.01 };
    let traffic = TestWorkload::default().devices(200, "camera/*", 8, &bursts(23.0)).record(MINUTE);
    assert_rate(&traffic, 200.0 * 10.0 / 23.0, 0.1, PublishPattern::Irregular);
    let messages = (0..1_200).map(|index| (f64::from(index) / 1_000.0, "dump".to_owned(), 1, 8)).collect();
    assert_rate(&TestWorkload { messages, draws: 0 }.record(MINUTE), 20.0, 0.01, PublishPattern::Sparse);
}

#[test]
fn slow_devices_keep_their_total_rate_and_are_uncertain() {
    let traffic = TestWorkload::default().devices(5_000, "meter/*", 8, &|_, _| 300.0).record(MINUTE);
    assert_rate(&traffic, 5_000.0 / 300.0, 0.1, PublishPattern::SeenOnce);
    assert!(TrafficModel::of(&traffic).to_toml().contains("# UNCERTAIN: most topics were seen once"));
}

#[test]
fn an_outage_is_left_out_of_the_rates() {
    let windows = [(0.0, 33.0), (200.0, 227.0)];
    let periodic = TestWorkload::default().devices(20, "a/*", 8, &|_, _| 7.0).record(&windows);
    assert_rate(&periodic, 20.0 / 7.0, 0.01, PublishPattern::Periodic);
    let random = TestWorkload::default().devices(100, "a/*", 8, &poisson(5.0)).record(&windows);
    assert_rate(&random, 20.0, 0.1, PublishPattern::Irregular);
}

#[test]
fn topics_are_grouped_by_shape_rate_size_and_qos() {
    let mut workload = TestWorkload::default()
        .devices(30, "lab/fast*/value", 8, &|_, _| 1.0)
        .devices(40, "lab/fast10*/value", 8, &|_, _| 10.0)
        .devices(5, "lab/fast20*/value", 5_000, &|_, _| 10.0);
    for time in [10.0, 40.0] {
        for n in 0..2_000_u64 {
            workload.messages.push((time, format!("site/floor-{}/sensor-{}/co2", n / 50, n % 50), 0, 20));
            let serial = xxh64(&n.to_le_bytes(), 0) >> 16;
            workload
                .messages
                .extend((n < 100).then(|| (time, format!("tele/plug_{serial:012X}/state"), 2, 90)));
        }
        for room in "attic bath cellar den garage hall kitchen loft office porch".split(' ') {
            workload.messages.push((time, format!("home/{room}/humidity"), 0, 20));
        }
    }
    let groups = publishers(&workload.record(MINUTE));
    let groups: Vec<_> = groups
        .iter()
        .map(|g| (g.name.as_str(), g.count, g.publish.as_deref().unwrap_or(""), g.every_s, g.bytes, g.qos))
        .collect();
    let expected = [
        ("co2", 2_000, "site/floor-{n/50}/sensor-{n}/co2", 30.0, 20, 0),
        ("value", 30, "lab/fast{n}/value", 1.0, 8, 1),
        ("value-2", 40, "lab/fast{n}/value", 10.0, 8, 1),
        ("state", 100, "tele/plug_{n}/state", 30.0, 90, 2),
        ("value-3", 5, "lab/fast{n}/value", 10.0, 5_000, 1),
        ("humidity", 10, "home/{n}/humidity", 30.0, 20, 0),
    ];
    assert_eq!(groups, expected);
}

#[test]
fn unrelated_topics_give_few_groups() {
    let word = |n: u32| ["red", "green", "blue", "cyan", "pink", "grey"][n as usize % 6];
    let topic = |n| (0..2 + n % 5).map(|level| word(n / 7_u32.pow(level))).collect::<Vec<_>>().join("/");
    let traffic = seen_once((0..5_000).map(topic));
    let groups = publishers(&traffic);
    assert!(groups.len() <= 20, "{}", TrafficModel::of(&traffic).summary());
    assert_eq!(groups.iter().map(|group| group.count).sum::<u64>(), traffic.streams.len() as u64);
}

#[test]
fn a_flood_of_topics_is_bounded_and_keeps_its_rate() {
    let traffic = seen_once((0..STREAMS_MAX + 20_000).map(|n| n.to_string()));
    assert_eq!(traffic.streams.len(), STREAMS_MAX);
    let groups: Vec<_> = publishers(&traffic).into_iter().map(|g| (g.name, g.count, g.every_s)).collect();
    assert_eq!(groups, [("device".to_owned(), 100_000, 60.0), ("overflow".to_owned(), 1_000, 3.0)]);
}

#[test]
fn extreme_rates_and_sizes_fit_the_format() {
    let mut fast = RecordedTraffic { connections: 1, ..RecordedTraffic::default() };
    for index in 1..=50_000 {
        fast.seconds = f64::from(index) / 50_000.0;
        fast.count("logger", 0, true, 5 << 20);
    }
    assert_rate(&fast, 50_000.0, 0.01, PublishPattern::Periodic);
    let mut slow = seen_once((0..240).map(|n| format!("meter/{n}")));
    slow.seconds = 86_400.0;
    assert_rate(&slow, 240.0 / 86_400.0, 0.1, PublishPattern::SeenOnce);
}

#[test]
fn hostile_topics_stay_text() {
    let long = "é/".repeat(20_000);
    let hostile =
        ["a\n[[clients]]\nname = \"x\"", "\u{1b}[2J\u{202e}\r", "'''\"\"\"\\", "{n}/{", "$SYS/x", "/", &long];
    for topic in hostile {
        for topics in [vec![topic.to_owned()], vec![format!("{topic}1{topic}"), format!("{topic}2{topic}")]] {
            let traffic = seen_once(topics);
            assert_eq!(parse(&traffic).clients.len(), 2, "{topic:?}");
            let model = TrafficModel::of(&traffic);
            let text = model.to_toml() + &model.summary();
            assert!(
                text.len() < 4_000 && text.chars().all(|c| matches!(c, '\n' | ' '..='~' | 'é')),
                "{text:?}"
            );
        }
    }
}

#[test]
fn the_simulation_publishes_at_the_recorded_rate() {
    let traffic = TestWorkload::default().devices(20, "lab/*", 8, &|_, _| 25.0).record(MINUTE);
    let simulate =
        |metric| measured(&TrafficModel::of(&traffic).to_toml(), &["architecture=centralized"], metric)[0];
    let rate = simulate(Metric::DeliveredPerS);
    assert!((rate / (20.0 / 25.0) - 1.0).abs() < 0.1, "{rate}");
}

#[test]
fn filters_that_would_distort_the_traffic_are_refused() {
    let parse = |line: &str| filters(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).map(drop);
    for valid in ["#", "a/# b/#", "a/+ a/+/c", "# $SYS/#", "+/a +/b"] {
        assert_eq!(parse(valid), Ok(()), "{valid}");
    }
    for (line, why) in
        [("a/# a", "overlap"), ("+/b a/+", "overlap"), ("$share/g/a", "shared"), ("a#", "valid")]
    {
        assert!(parse(line).expect_err(line).contains(why), "{line}");
    }
}
