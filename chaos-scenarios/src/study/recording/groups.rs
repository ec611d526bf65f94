//! Clusters streams into a few groups with the same QoS and RETAIN flag, and a similar topic, size and rate.

use super::pattern;
use super::traffic::{RecordedTraffic, StreamCounters, StreamKey};
use std::collections::BTreeMap;

/// With more groups than this, the minor ones are clustered again, with less regard for their topics.
const GROUPS_WANTED: usize = 20;
/// A group is minor if it has less than one part in this many of both the streams and the messages.
const MINOR_DIVISOR: u64 = 20;
/// For each pass, the number of names at one topic level that remain distinct. The last pass ignores topics.
const FAN_OUTS: [Option<usize>; 3] = [Some(8), Some(2), None];

pub(super) type StreamGroup<'a> = Vec<(&'a StreamKey, &'a StreamCounters)>;

/// The groups, with the busiest first.
pub(super) fn cluster(traffic: &RecordedTraffic) -> Vec<StreamGroup<'_>> {
    let messages = |group: &StreamGroup<'_>| group.iter().map(|(_, counters)| counters.messages).sum::<u64>();
    let is_minor = |group: &StreamGroup<'_>| {
        group.len() as u64 * MINOR_DIVISOR < traffic.streams.len() as u64
            && messages(group) * MINOR_DIVISOR < traffic.messages
    };
    let (mut groups, mut rest): (Vec<StreamGroup<'_>>, StreamGroup<'_>) =
        (Vec::new(), traffic.streams.iter().collect());
    for fan_out in FAN_OUTS {
        let mut parts = Vec::new();
        let by_delivery = partition(std::mem::take(&mut rest), &|key| format!("{} {}", key.qos, key.retain));
        for part in by_delivery {
            match fan_out {
                Some(fan_out) => split_by_shape(part, 0, fan_out, &mut parts),
                None => parts.push(part),
            }
        }
        let parts = split_by_value(parts, &|counters| counters.payload_bytes / counters.messages, 32);
        let parts = split_by_value(parts, &|counters| counters.messages, 1);
        let keeps_all = fan_out.is_none() || groups.len() + parts.len() <= GROUPS_WANTED;
        for part in parts {
            if keeps_all || !is_minor(&part) { groups.push(part) } else { rest.extend(part) }
        }
    }
    groups.sort_by_cached_key(|group| std::cmp::Reverse(messages(group)));
    groups
}

fn partition<'a>(group: StreamGroup<'a>, class: &dyn Fn(&StreamKey) -> String) -> Vec<StreamGroup<'a>> {
    let mut parts: BTreeMap<String, StreamGroup<'a>> = BTreeMap::new();
    for stream in group {
        parts.entry(class(stream.0)).or_default().push(stream);
    }
    parts.into_values().collect()
}

/// Splits a group by the topic levels from `level` on. If a level has more than `fan_out` names, its rare
/// names identify devices, and stay together.
fn split_by_shape<'a>(group: StreamGroup<'a>, level: usize, fan_out: usize, into: &mut Vec<StreamGroup<'a>>) {
    let name = |key: &StreamKey| pattern::shape(&key.topic, level);
    let (ended, group): (StreamGroup<'a>, StreamGroup<'a>) =
        group.into_iter().partition(|(key, _)| name(key).is_none());
    if !ended.is_empty() {
        into.push(ended);
    }
    let size = group.len();
    let parts = partition(group, &|key| name(key).unwrap_or_default());
    let (has_few_names, mut rare) = (parts.len() <= fan_out, Vec::new());
    for part in parts {
        match has_few_names || part.len() * fan_out >= size {
            true => split_by_shape(part, level + 1, fan_out, into),
            false => rare.extend(part),
        }
    }
    if !rare.is_empty() {
        split_by_shape(rare, level + 1, fan_out, into);
    }
}

/// Splits each group where the sorted values jump by half, or reach ten times the lowest value. Differences
/// of up to `noise` are ignored. Fixed classes would cut through random counts with a common mean.
fn split_by_value<'a>(
    groups: Vec<StreamGroup<'a>>,
    value: &dyn Fn(&StreamCounters) -> u64,
    noise: u64,
) -> Vec<StreamGroup<'a>> {
    let mut parts: Vec<StreamGroup<'a>> = Vec::new();
    for mut group in groups {
        group.sort_by_key(|(_, counters)| value(counters));
        let mut range: Option<(u64, u64)> = None;
        for stream in group {
            let next = value(stream.1);
            match (&mut range, parts.last_mut()) {
                (Some((lowest, highest)), Some(part))
                    if next <= *highest + highest.div_ceil(2) + noise && next <= 10 * (*lowest + noise) =>
                {
                    *highest = next;
                    part.push(stream);
                }
                _ => {
                    range = Some((next, next));
                    parts.push(vec![stream]);
                }
            }
        }
    }
    parts
}
