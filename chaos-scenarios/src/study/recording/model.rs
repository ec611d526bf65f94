//! Turns a recording into a deployment file within the limits of that format, and into a summary.

use super::groups::{self, StreamGroup};
use super::pattern;
use super::rate::{self, PublishPattern};
use super::traffic::{RecordedTraffic, STREAMS_MAX, StreamCounters};
use quorate_common::escape::plain;
use quorate_common::noun::counted;
use std::collections::BTreeSet;

/// The simulator's pauses are whole milliseconds, which distorts shorter intervals.
const EVERY_S_MIN: f64 = 0.01;
/// Limits of the deployment format.
const EVERY_S_MAX: f64 = 3_600.0;
const SECONDS_MAX: f64 = 3_600.0;
const BYTES_MAX: u64 = 1 << 20;
const MESSAGES_MAX: f64 = 2_000_000.0;
/// A run should cover this many intervals of a group, so that a fault affects several of its messages.
const INTERVALS_WANTED: f64 = 12.0;
/// A run is extended beyond `SECONDS_USUAL` only while it has fewer messages and pings than this.
const EXCHANGES_WANTED: f64 = 300_000.0;
const SECONDS_USUAL: f64 = 60.0;
const KEEP_ALIVE_S: f64 = 30.0;
/// The number of clients that publish the messages of the topics beyond the limit.
const OVERFLOW_CLIENTS_MAX: u64 = 1_000;
const NAME_BYTES_MAX: usize = 20;
/// The name of the assumed subscriber.
const SUBSCRIBER: &str = "logger";

/// A `[[clients]]` table of publishers.
pub(super) struct PublisherGroup {
    name: String,
    count: u64,
    template: String,
    every_s: f64,
    bytes: u64,
    qos: u8,
    retain: bool,
    pub(super) timing: PublishPattern,
    /// The comment lines above the table.
    notes: Vec<String>,
}

pub(super) struct TrafficModel<'a> {
    traffic: &'a RecordedTraffic,
    pub(super) publishers: Vec<PublisherGroup>,
    seconds: f64,
}

impl PublisherGroup {
    fn of_group(group: &StreamGroup<'_>, traffic: &RecordedTraffic) -> Self {
        let (topics, streams): (Vec<&str>, Vec<&StreamCounters>) =
            group.iter().map(|(key, counters)| (&*key.topic, *counters)).unzip();
        let messages: u64 = streams.iter().map(|stream| stream.messages).sum();
        let (every_s, timing) = rate::estimate(&streams, traffic);
        let (count, key) = (topics.len() as u64, group[0].0);
        let observed = format!("{} on {}", counted(messages, "message"), counted(count, "topic"));
        let example = plain(topics.iter().min().unwrap_or(&""));
        let note = match timing {
            PublishPattern::Periodic => "The messages were periodic.",
            PublishPattern::Irregular => {
                "The messages were irregular. The simulation does not reproduce bursts."
            }
            PublishPattern::Sparse => {
                "UNCERTAIN: too few messages or bursts for a rate within 10 %. Record for longer."
            }
            PublishPattern::SeenOnce => {
                "UNCERTAIN: most topics were seen once, so count and every_s may be too low."
            }
        };
        PublisherGroup {
            name: String::new(),
            count,
            template: pattern::template(&topics),
            every_s,
            bytes: (streams.iter().map(|stream| stream.payload_bytes).sum::<u64>() + messages / 2) / messages,
            qos: key.qos,
            retain: key.retain,
            timing,
            notes: vec![format!("{observed}, such as {example}"), note.to_owned()],
        }
    }

    fn of_overflow((qos, retain): (u8, bool), counters: &StreamCounters, seconds: f64) -> Self {
        let count = counters.messages.min(OVERFLOW_CLIENTS_MAX);
        PublisherGroup {
            name: String::new(),
            count,
            template: "overflow/{n}".to_owned(),
            every_s: count as f64 * seconds / counters.messages as f64,
            bytes: counters.payload_bytes / counters.messages,
            qos,
            retain,
            timing: PublishPattern::Sparse,
            notes: vec![
                format!(
                    "{} on topics beyond the limit of {STREAMS_MAX}",
                    counted(counters.messages, "message")
                ),
                "UNCERTAIN: only their total rate and mean size are known.".to_owned(),
            ],
        }
    }

    fn messages_per_s(&self) -> f64 {
        self.count as f64 / self.every_s
    }

    /// Brings the interval and the size into the simulator's range, at the same total rate if possible.
    fn fit_limits(&mut self) {
        let rate = self.messages_per_s();
        if !(EVERY_S_MIN..=EVERY_S_MAX).contains(&self.every_s) {
            self.notes.push(format!(
                "Each topic had a message every {} s, outside the simulator's range, so count is scaled.",
                rounded(self.every_s)
            ));
            let clients =
                if self.every_s < EVERY_S_MIN { (rate * EVERY_S_MIN).ceil() } else { rate * EVERY_S_MAX };
            self.count = (clients as u64).max(1);
            self.every_s = (self.count as f64 / rate).min(EVERY_S_MAX);
        }
        self.every_s = rounded(self.every_s);
        if self.bytes > BYTES_MAX {
            self.notes.push(format!("The mean size was {} bytes, above the simulator's limit.", self.bytes));
            self.bytes = BYTES_MAX;
        }
    }

    /// Names the group after the last word of its template, with a number if that name is `taken`.
    fn choose_name(&mut self, taken: &mut BTreeSet<String>) {
        let mut words = self.template.rsplit(|c: char| !c.is_ascii_alphanumeric());
        let is_word = |word: &&str| word.len() > 1 && word.starts_with(|c: char| c.is_ascii_alphabetic());
        let word = words.find(is_word).unwrap_or("device");
        let word = &word[..word.len().min(NAME_BYTES_MAX)];
        self.name = word.to_owned();
        let mut number = 1;
        while !taken.insert(self.name.clone()) {
            number += 1;
            self.name = format!("{word}-{number}");
        }
    }
}

impl<'a> TrafficModel<'a> {
    /// The model of a recording that has at least one message.
    pub(super) fn of(traffic: &'a RecordedTraffic) -> Self {
        let mut publishers: Vec<PublisherGroup> =
            groups::cluster(traffic).iter().map(|group| PublisherGroup::of_group(group, traffic)).collect();
        for (delivery, counters) in &traffic.overflow {
            publishers.push(PublisherGroup::of_overflow(*delivery, counters, traffic.seconds));
        }
        let mut names = BTreeSet::from([SUBSCRIBER.to_owned()]);
        for group in &mut publishers {
            group.fit_limits();
            group.choose_name(&mut names);
        }
        let seconds = simulated_seconds(&publishers);
        TrafficModel { traffic, publishers, seconds }
    }

    /// The limitations of the whole recording, one sentence each.
    fn caveats(&self) -> Vec<String> {
        let RecordedTraffic { lost_connections, hides_retain, qos_shortfall, overflow, .. } = self.traffic;
        let mut caveats = Vec::new();
        if *lost_connections > 0 {
            let times = counted((*lost_connections).into(), "time");
            caveats.push(format!("The connection was lost {times}. The rates leave out the gaps."));
        }
        if *hides_retain {
            caveats.push("MQTT 3.1.1 does not show which messages are retained.".to_owned());
        }
        if *qos_shortfall > 0 {
            let granted = 2 - qos_shortfall;
            caveats
                .push(format!("The broker granted only QoS {granted}, so publishers may use a higher QoS."));
        }
        if !overflow.is_empty() {
            caveats
                .push(format!("Topics beyond the first {STREAMS_MAX} were counted together as `overflow`."));
        }
        caveats
    }

    pub(super) fn to_toml(&self) -> String {
        let comments = |lines: &[String]| lines.iter().map(|line| format!("# {line}\n")).collect::<String>();
        let fill_in = |setting: String, question: &str| format!("{setting:<24} # FILL IN: {question}\n");
        let mut text = format!(
            "# Written by `chaos record`. Values marked FILL IN are guesses: a subscriber cannot see them.\n\
             {}about = \"A recording of {} in {:.1} s.\"\n",
            comments(&self.caveats()),
            self.traffic,
            self.traffic.seconds
        );
        text += &fill_in("nodes = 3".to_owned(), "the number of nodes or sites");
        text += &fill_in("# delay = \"10ms\"".to_owned(), "the one-way latency between sites");
        text += &fill_in("# fault = \"power-loss\"".to_owned(), "a fault to simulate");
        text += &format!("duration = \"{}s\"\n", self.seconds);
        let session = |session: &str| {
            fill_in(format!("session = \"{session}\""), "durable or clean")
                + &fill_in(format!("keep_alive = \"{KEEP_ALIVE_S}s\""), "the clients' keep-alive")
        };
        for group in &self.publishers {
            let PublisherGroup { name, count, every_s, bytes, qos, retain, .. } = group;
            text += &format!("\n{}[[clients]]\nname = \"{name}\"\n", comments(&group.notes));
            text += &fill_in(format!("count = {count}"), "assumes one client for each topic");
            let template = toml::Value::from(group.template.as_str());
            text += &format!("publish = {template}\nevery = \"{every_s}s\"\npayload = {bytes}\n");
            text += &match self.traffic.qos_shortfall > 0 && qos + self.traffic.qos_shortfall >= 2 {
                true => fill_in(format!("qos = {qos}"), "may be higher"),
                false => format!("qos = {qos}\n"),
            };
            text += &match self.traffic.hides_retain {
                true => fill_in(format!("retain = {retain}"), "not visible in MQTT 3.1.1"),
                false => format!("retain = {retain}\n"),
            };
            text += &session("clean");
        }
        text += "\n# The verdict depends on this guess. Add a table for each kind of subscriber.\n";
        text += &format!("[[clients]]\nname = \"{SUBSCRIBER}\"\n");
        text += &fill_in("count = 1".to_owned(), "the number of such subscribers");
        text += &fill_in("subscribe = [\"#\"]".to_owned(), "their topic filters");
        text += &fill_in("qos = 1".to_owned(), "the QoS of their subscriptions");
        text + &session("durable")
    }

    /// A table of the groups for the terminal.
    pub(super) fn summary(&self) -> String {
        let mut text = format!("Recorded {} in {:.1} s.\n", self.traffic, self.traffic.seconds);
        text.extend(self.caveats().iter().map(|caveat| format!("{caveat}\n")));
        text += "\nclients  every_s  messages/s    bytes  QoS  timing                topic\n";
        for group in &self.publishers {
            let PublisherGroup { count, every_s, bytes, qos, template, .. } = group;
            let timing = match group.timing {
                PublishPattern::Periodic => "periodic",
                PublishPattern::Irregular => "irregular",
                PublishPattern::Sparse => "uncertain",
                PublishPattern::SeenOnce => "uncertain: seen once",
            };
            let rate = rounded(group.messages_per_s());
            let retained = if group.retain { " (retained)" } else { "" };
            text += &format!("{count:>7}  {every_s:>7}  {rate:>10}  {bytes:>7}  {qos:>3}  {timing:<20}  ");
            text += &format!("{template}{retained}\n");
        }
        text
    }
}

/// The duration of a run: long enough for the slowest group with a known rate, if such a run is affordable.
fn simulated_seconds(publishers: &[PublisherGroup]) -> f64 {
    let rate: f64 = publishers.iter().map(PublisherGroup::messages_per_s).sum();
    let pings_per_s = publishers.iter().map(|group| group.count as f64).sum::<f64>() / KEEP_ALIVE_S;
    let is_relevant = |group: &&PublisherGroup| {
        matches!(group.timing, PublishPattern::Periodic | PublishPattern::Irregular)
            || group.messages_per_s() >= rate / 20.0
    };
    let slowest = publishers.iter().filter(is_relevant).map(|group| group.every_s).fold(0.0, f64::max);
    let wanted = (INTERVALS_WANTED * slowest).ceil().min(EXCHANGES_WANTED / (rate + pings_per_s));
    // Half of the limit leaves room for the user's edits.
    wanted.clamp(SECONDS_USUAL, SECONDS_MAX).min(MESSAGES_MAX / 2.0 / rate).floor().max(1.0)
}

/// Rounds to three significant digits.
fn rounded(value: f64) -> f64 {
    format!("{value:.2e}").parse().expect("a formatted number can be parsed")
}
