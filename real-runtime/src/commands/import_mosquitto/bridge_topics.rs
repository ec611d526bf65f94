//! Converts a bridge's `topic` lines to its `out` and `in` rules.
//!
//! Mosquitto maps a topic by the first matching line that has a prefix, and subscribes with every
//! line. In Quorate the first matching rule decides both the mapping and the highest outgoing QoS. So
//! the lines with prefixes come first, and an overlap with a higher QoS gets a rule of its own.

use super::directive::{ConfSection, MosquittoOptionLine};
use broker_core::TopicFilter;
use broker_core::codec::QoS;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::bridge::RULES_MAX;
use quorate_common::error::Failure;
use quorate_common::filter_sets::intersect;
use std::collections::{BTreeMap, BTreeSet};
use toml_edit::{Array, InlineTable, Table, Value, value};

/// One direction of a `topic` line.
#[derive(Clone)]
struct BridgeTopicRule<'a> {
    line: &'a MosquittoOptionLine,
    /// The filter of the subscription at the source, with its prefix.
    source: TopicFilter,
    pattern: String,
    qos: QoS,
    local_prefix: &'a str,
    remote_prefix: &'a str,
}

/// Sets `out` and `in` in `table`, and returns the local filters of the outgoing rules.
pub(super) fn convert(
    section: &ConfSection,
    origin: &MosquittoOptionLine,
    table: &mut Table,
) -> Result<BTreeMap<TopicFilter, QoS>, Failure> {
    let (mut outgoing, mut incoming) = (Vec::new(), Vec::new());
    for line in section.all("topic") {
        let [out_rule, in_rule] = parse(line)?;
        outgoing.extend(out_rule);
        incoming.extend(in_rule);
    }
    if outgoing.is_empty() && incoming.is_empty() {
        return Err(origin.error("the bridge has no `topic`; add one"));
    }
    let (outgoing, incoming) = (keep_highest_qos(&order(outgoing)?), order(incoming)?);
    for (key, rules) in [("out", &outgoing), ("in", &incoming)] {
        if !rules.is_empty() {
            table[key] = value(to_array(rules));
        }
    }
    Ok(outgoing.into_iter().map(|rule| (rule.source, rule.qos)).collect_btree())
}

/// Parses `topic PATTERN [DIRECTION [QOS [LOCAL_PREFIX [REMOTE_PREFIX]]]]` into its outgoing and its
/// incoming rule.
fn parse(line: &MosquittoOptionLine) -> Result<[Option<BridgeTopicRule<'_>>; 2], Failure> {
    // Since mosquitto 2.1, a pattern with a space can be quoted.
    let quoted = line.value.strip_prefix('"').and_then(|rest| rest.split_once('"'));
    let words: Vec<&str> = match quoted.filter(|(pattern, _)| pattern.contains(' ')) {
        Some((pattern, rest)) => {
            let rest = rest.split_ascii_whitespace().take_while(|word| !word.starts_with('#'));
            [pattern].into_iter().chain(rest).collect()
        }
        None => line.words().collect(),
    };
    let mut words = words.into_iter().map(|word| if word == "\"\"" { "" } else { word });
    let [pattern, direction, qos, local_prefix, remote_prefix] =
        ["", "out", "0", "", ""].map(|default| words.next().unwrap_or(default));
    let qos = QoS::try_from(line.parse::<u8>(qos, "a QoS")?).map_err(|_| line.unexpected(qos, "a QoS"))?;
    let rule = |prefix: &str| {
        if prefix.contains(['+', '#']) {
            return Err(line.unexpected(prefix, "a prefix without wildcards"));
        }
        let filter = format!("{prefix}{pattern}");
        let source = parse_filter(&filter).ok_or_else(|| line.unexpected(&filter, "a topic filter"))?;
        Ok(BridgeTopicRule { line, source, pattern: pattern.to_owned(), qos, local_prefix, remote_prefix })
    };
    let (outgoing, incoming) = (rule(local_prefix)?, rule(remote_prefix)?);
    let (is_out, is_in) = match &*direction.to_ascii_lowercase() {
        "out" => (true, false),
        "in" => (false, true),
        "both" => (true, true),
        _ => return Err(line.unexpected(direction, "`out`, `in` or `both`")),
    };
    if is_in && outgoing.source.levels().next() == Some("$SYS") {
        line.note("Quorate drops incoming messages for its own `$SYS` topics; give them a `local_prefix`");
    }
    Ok([is_out.then_some(outgoing), is_in.then_some(incoming)])
}

/// Puts the rules in the order in which mosquitto maps topics, and merges those with the same filter.
fn order(mut rules: Vec<BridgeTopicRule<'_>>) -> Result<Vec<BridgeTopicRule<'_>>, Failure> {
    let mut last_qos = BTreeMap::new();
    for rule in &rules {
        if last_qos.insert(rule.source.clone(), rule.qos).is_some() {
            rule.line.note("an earlier line has the same filter; this QoS applies, with the first prefixes");
        } else if last_qos.len() > RULES_MAX {
            let advice = format!("a bridge has at most {RULES_MAX} topics in each direction; use wildcards");
            return Err(rule.line.error(advice));
        }
    }
    rules.sort_by_key(|rule| rule.local_prefix.is_empty() && rule.remote_prefix.is_empty());
    let merge = |rule| {
        let BridgeTopicRule { source, .. } = &rule;
        last_qos.remove(source).map(|qos| BridgeTopicRule { qos, ..rule })
    };
    Ok(rules.into_iter().filter_map(merge).collect())
}

/// Where an outgoing rule overlaps a later rule with a higher QoS, inserts before it a rule for their common
/// topics with that higher QoS. Only the first matching rule applies in Quorate.
fn keep_highest_qos<'a>(rules: &[BridgeTopicRule<'a>]) -> Vec<BridgeTopicRule<'a>> {
    let (mut result, mut filters) = (Vec::new(), BTreeSet::new());
    for (index, rule) in rules.iter().enumerate() {
        let mut overlaps = Vec::new();
        for later in &rules[index + 1..] {
            let Some(common) = intersect(rule.source.as_str(), later.source.as_str()) else { continue };
            later.line.note(
                "it overlaps another line; the bridge sends such messages once, with the highest QoS, \
                 whereas mosquitto can send a copy for each line",
            );
            overlaps.extend(rule.narrowed(&common, later.qos).filter(|_| later.qos > rule.qos));
        }
        overlaps.sort_by_key(|overlap| std::cmp::Reverse(overlap.qos));
        let candidates = overlaps.into_iter().chain([rule.clone()]);
        result.extend(candidates.filter(|rule| filters.insert(rule.source.clone())));
    }
    result
}

impl BridgeTopicRule<'_> {
    /// A copy of this outgoing rule, restricted to the local topics that match `filter`. `None` if the rule's
    /// prefixes cannot map those topics.
    fn narrowed(&self, filter: &str, qos: QoS) -> Option<Self> {
        let pattern = filter.strip_prefix(self.local_prefix)?;
        parse_filter(&format!("{}{pattern}", self.remote_prefix))?;
        Some(BridgeTopicRule { source: parse_filter(filter)?, pattern: pattern.to_owned(), qos, ..*self })
    }
}

fn parse_filter(text: &str) -> Option<TopicFilter> {
    TopicFilter::parse(&text.into()).ok()
}

fn to_array(rules: &[BridgeTopicRule<'_>]) -> Array {
    let mut array = Array::new();
    for rule in rules {
        let mut table = InlineTable::new();
        table.insert("filter", rule.pattern.as_str().into());
        let prefixes = [("local_prefix", rule.local_prefix), ("remote_prefix", rule.remote_prefix)];
        table.extend(prefixes.into_iter().filter(|(_, prefix)| !prefix.is_empty()));
        table.insert("qos", (rule.qos as i64).into());
        array.push_formatted(Value::from(table).decorated("\n    ", ""));
    }
    array.set_trailing_comma(true);
    array.set_trailing("\n");
    array
}
