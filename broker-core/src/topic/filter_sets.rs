//! Set operations on valid topic filters.

/// The filter of the topics that match both filters, if there are any.
pub fn intersect(one: &str, other: &str) -> Option<String> {
    intersect_with(one, other, &mut |_, _| None)
}

/// Like [`intersect`]. `unify` gives the common value of two different levels without wildcards.
pub fn intersect_with<'a>(
    one: &'a str,
    other: &'a str,
    unify: &mut dyn FnMut(&'a str, &'a str) -> Option<&'a str>,
) -> Option<String> {
    if excludes_by_dollar(one, other) || excludes_by_dollar(other, one) {
        return None;
    }
    let (mut one, mut other, mut levels) = (one.split('/'), other.split('/'), Vec::new());
    loop {
        match (one.next(), other.next()) {
            (Some("#"), next) => levels.extend(next.into_iter().chain(other)),
            (next, Some("#")) => levels.extend(next.into_iter().chain(one)),
            (None, None) => {}
            (Some(left), Some(right)) => {
                levels.push(match (left, right) {
                    ("+", level) | (level, "+") => level,
                    _ if left == right => left,
                    _ => unify(left, right)?,
                });
                continue;
            }
            _ => return None,
        }
        return Some(levels.join("/")).filter(|filter| !filter.is_empty());
    }
}

/// Whether every topic that matches `narrow` also matches `wide`.
pub fn covers(wide: &str, narrow: &str) -> bool {
    intersect(wide, narrow).is_some_and(|common| common == narrow)
}

/// A leading wildcard does not match `$`. \[MQTT-4.7.2-1\]
fn excludes_by_dollar(one: &str, other: &str) -> bool {
    one.starts_with(['+', '#']) && other.starts_with('$')
}

#[cfg(test)]
mod tests {
    use super::intersect;
    use crate::{TopicFilter, TopicName};

    #[test]
    fn the_intersection_matches_exactly_the_common_topics() {
        let filters = ["#", "+", "a", "a/#", "a/+", "+/b", "+/#", "/#", "a/b/#", "+/+/c", "a/", "$x/#"];
        let topics = ["a", "b", "a/", "/", "/b", "a/b", "b/b", "a/c", "a/b/c", "b/b/c", "$x", "$x/b"];
        let matches = |filter: &str, topic: &str| {
            let filter = TopicFilter::parse(&filter.into()).expect("a filter");
            filter.matches(&TopicName::parse(topic.into()).expect("a topic"))
        };
        for (one, other) in filters.into_iter().flat_map(|one| filters.map(|other| (one, other))) {
            for topic in topics {
                let is_common = intersect(one, other).is_some_and(|common| matches(&common, topic));
                assert_eq!(is_common, matches(one, topic) && matches(other, topic), "{one} {other} {topic}");
            }
        }
    }
}
