//! The client identifiers and topics of one run on a broker that keeps state between runs.

use broker_core::TopicFilter;
use sim::history::Subscription;
use sim::scenario::{Action, Scenario};
use std::collections::BTreeMap;

/// The default start of client identifiers and topics.
pub(super) const DEFAULT_PREFIX: &str = "chaos";
/// The length of a campaign's random identifier. With the default prefix, client identifiers stay within the
/// 23 letters and digits that every broker must accept. \[MQTT-3.1.3-5\]
const RANDOM_DIGITS: usize = 8;

/// A prefix for client identifiers, and a prefix for topics.
#[derive(Clone, Debug)]
pub(super) struct Namespace {
    /// The start of every client identifier, and of every group of a shared subscription.
    pub(super) clients: String,
    /// The first levels of every topic and topic filter, without a trailing slash.
    pub(super) topics: String,
}

impl Namespace {
    /// Extends both prefixes by random digits.
    pub(super) fn random(clients: &str, topics: &str) -> Result<Self, String> {
        let digits = quorate_common::secret::new_secret()
            .map_err(|error| format!("cannot draw a random identifier: {error}"))?;
        let digits = &digits[..RANDOM_DIGITS];
        Ok(Namespace { clients: format!("{clients}{digits}"), topics: format!("{topics}/{digits}") })
    }

    /// The part of this namespace for one run.
    pub(super) fn of_run(&self, run: u64) -> Self {
        Namespace { clients: format!("{}r{run}", self.clients), topics: format!("{}/{run}", self.topics) }
    }

    pub(super) fn client_id(&self, name: &str) -> String {
        format!("{}{name}", self.clients)
    }

    pub(super) fn topic(&self, topic: &str) -> String {
        format!("{}/{topic}", self.topics)
    }

    pub(super) fn filter(&self, filter: &str) -> String {
        match filter.strip_prefix("$share/").and_then(|shared| shared.split_once('/')) {
            Some((group, filter)) => format!("$share/{}{group}/{}", self.clients, self.topic(filter)),
            None => self.topic(filter),
        }
    }

    /// Moves all clients, topics and filters of a scenario into this namespace. An identifier ends with
    /// the number of its first client, such as `c3`.
    pub(super) fn apply(&self, scenario: &mut Scenario) {
        let move_topic = |topic: &mut String| *topic = self.topic(topic);
        let move_filter = |it: &mut Subscription| it.filter = self.filter(&it.filter).into();
        let mut first_with_id = BTreeMap::new();
        for (number, client) in scenario.clients.iter_mut().enumerate() {
            if !client.client_id.is_empty() {
                let first = *first_with_id.entry(client.client_id.clone()).or_insert(number);
                client.client_id = self.client_id(&format!("c{first}"));
            }
            client.will.iter_mut().for_each(|will| move_topic(&mut will.topic));
            if let Some(workload) = &mut client.workload {
                workload.topics.iter_mut().for_each(move_topic);
                workload.subscriptions.iter_mut().for_each(move_filter);
            }
        }
        for step in &mut scenario.steps {
            match &mut step.action {
                Action::Publish(publish) => move_topic(&mut publish.topic),
                Action::Subscribe { filters, .. } => filters.iter_mut().for_each(move_filter),
                Action::Unsubscribe { filters } => filters.iter_mut().for_each(|it| *it = self.filter(it)),
                Action::Connect { .. }
                | Action::Disconnect(_)
                | Action::Drop
                | Action::Ping
                | Action::Misdeed(_) => {}
            }
        }
    }
}

/// Each topic that a scenario publishes to, and whether a message on it may be retained.
pub(super) fn topics(scenario: &Scenario) -> BTreeMap<&str, bool> {
    let mut topics: BTreeMap<&str, bool> = BTreeMap::new();
    for client in &scenario.clients {
        if let Some(will) = &client.will {
            *topics.entry(&will.topic).or_default() |= will.retain;
        }
        if let Some(workload) = &client.workload {
            for topic in &workload.topics {
                *topics.entry(topic).or_default() |= workload.weights.retain > 0;
            }
        }
    }
    for step in &scenario.steps {
        if let Action::Publish(publish) = &step.action {
            *topics.entry(&publish.topic).or_default() |= publish.retain;
        }
    }
    topics
}

/// The distinct topic filters that each client identifier subscribes to.
pub(super) fn filters(scenario: &Scenario) -> BTreeMap<&str, BTreeMap<&str, TopicFilter>> {
    let of_workloads =
        scenario.clients.iter().filter_map(|client| Some((client, &client.workload.as_ref()?.subscriptions)));
    let of_steps = scenario.steps.iter().filter_map(|step| match &step.action {
        Action::Subscribe { filters, .. } => Some((&scenario.clients[step.client.index()], filters)),
        _ => None,
    });
    let mut filters: BTreeMap<&str, BTreeMap<&str, TopicFilter>> = BTreeMap::new();
    for (client, subscriptions) in of_workloads.chain(of_steps) {
        let parsed =
            subscriptions.iter().filter_map(|it| Some((&*it.filter, TopicFilter::parse(&it.filter).ok()?)));
        filters.entry(&client.client_id).or_default().extend(parsed);
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::Namespace;
    use crate::check::trial;
    use crate::generate::scenario_file::ScenarioFile;
    use sim::history::{EventKind, Packet};

    #[test]
    fn clients_send_nothing_outside_the_namespace() {
        let text = r##"
            duration = "1s"
            client = [
                { name = "a", publish = ["t", "$SYS/t"], will = { topic = "gone" } },
                { name = "b", subscribe = ["#", "$share/g/+"], weights = { unsubscribe = 1 } },
                { name = "c", client_id = "a", connect_at = "500ms" },
            ]
            step = [
                { client = "b", at = "100ms", action = "publish", topic = "/" },
                { client = "b", at = "100ms", action = "subscribe", filters = "+/#" },
                { client = "b", at = "200ms", action = "unsubscribe", filters = "$share/h/#" },
            ]
        "##;
        let mut scenario = ScenarioFile::parse("a.toml".as_ref(), text).unwrap().scenario(0);
        Namespace { clients: "x".to_owned(), topics: "lab/x".to_owned() }.of_run(7).apply(&mut scenario);
        let mut names = std::collections::BTreeSet::new();
        for record in trial::perform(&scenario).history.records {
            let EventKind::Sent { packet, .. } = record.kind else { continue };
            match packet {
                Packet::Connect(it) => {
                    names.extend(it.will.map(|it| it.topic).into_iter().chain([it.client_id]));
                }
                Packet::Publish(it) => names.extend([it.topic]),
                Packet::Subscribe(it) => names.extend(it.filters.into_iter().map(|it| it.filter)),
                Packet::Unsubscribe(it) => names.extend(it.filters),
                _ => {}
            }
        }
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let expected = "$share/xr7g/lab/x/7/+ $share/xr7h/lab/x/7/# lab/x/7/# lab/x/7/$SYS/t lab/x/7/+/# \
                        lab/x/7// lab/x/7/gone lab/x/7/t xr7c0 xr7c1";
        assert_eq!(names.join(" "), expected);
    }
}
