//! The share of runs that reach each marker. A run cannot tell which of its markers are rare, and must not
//! depend on other runs, so the counts are generated in advance. Regenerate them after adding markers or
//! changing the swarm:
//!
//! ```sh
//! chaos run --scenario cluster-guided-swarm --seeds 150 --verbose |
//!     awk '$1 == "marker:" { print $2, $3 }' > sim/src/nemesis/marker_reach.txt
//! ```

use broker_core::internal::markers::Marker;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The percentage of runs that reach `marker`. A marker that is newer than the table counts as never reached.
pub(super) fn percent(marker: Marker) -> u64 {
    static PERCENT: LazyLock<Vec<u64>> = LazyLock::new(|| {
        let counts = counts();
        // Every run reaches the most common marker.
        let runs = counts.values().copied().fold(1, u64::max);
        Marker::ALL
            .iter()
            .map(|marker| counts.get(marker.name()).map_or(0, |count| 100 * count / runs))
            .collect()
    });
    PERCENT[marker as usize]
}

/// For each marker's name, the number of runs that reached it.
fn counts() -> BTreeMap<&'static str, u64> {
    let parse =
        |line: &'static str| line.split_once(' ').and_then(|(name, runs)| Some((name, runs.parse().ok()?)));
    let lines = include_str!("marker_reach.txt").lines();
    lines.map(|line| parse(line).expect("a line has a name and a number")).collect()
}

#[cfg(test)]
mod tests {
    use super::{Marker, counts, percent};

    #[test]
    fn the_table_names_only_existing_markers() {
        for name in counts().into_keys() {
            assert!(Marker::ALL.iter().any(|marker| marker.name() == name), "{name} is not a marker");
        }
        assert_eq!(percent(Marker::LeaderElected), 100);
    }
}
