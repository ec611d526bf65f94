//! Changes to a site file that must not move a result: other names, another order of tables, and a longer run.

use super::tests::{plan, simulate};
use crate::study::experiment::{Metric, MetricEstimates, estimates};
use sans_io_sim::Rng;

const FILES: u64 = 6;
const SEEDS: u64 = 6;
const METRICS: [Metric; 7] = [
    Metric::UndeliveredPercent,
    Metric::MeanMs,
    Metric::OutageMs,
    Metric::LocalPercent,
    Metric::DeliveredPerS,
    Metric::LinkDataKbPerS,
    Metric::LinkUpkeepKbPerS,
];

/// A generated site file.
#[derive(Clone)]
struct SiteFile {
    settings: String,
    has_fault: bool,
    seconds: u64,
    /// The names of the sites, of the groups and of the topics' first level.
    names: [&'static str; 6],
    counts: [u64; 2],
    is_reversed: bool,
}

impl SiteFile {
    fn generate(index: u64) -> Self {
        let mut rng = Rng::from_seed(index);
        let architecture =
            ["routes", "centralized", "tree", "routes", "flooding", "single-log"][index as usize % 6];
        let has_fault = index % 2 == 1;
        let fault = if has_fault { *rng.pick(&["node-lost", "crash", "site-cut"]) } else { "none" };
        SiteFile {
            settings: format!("architecture = '{architecture}'\nfault = '{fault}'\n"),
            has_fault,
            seconds: 6,
            names: ["a", "b", "c", "sensor", "logger", "lab"],
            counts: [rng.between(4, 8), rng.between(1, 2)],
            is_reversed: false,
        }
    }

    fn estimates(&self) -> MetricEstimates {
        let ([a, b, c, sensor, logger, level], [sensors, loggers]) = (self.names, self.counts);
        let mut links = [(a, b, 5), (a, c, 20), (b, c, 30)]
            .map(|(one, other, ms)| format!("{{ between = ['{one}', '{other}'], delay = '{ms}ms' }}"));
        let mut groups = [
            format!(
                "{{ name = '{sensor}', count = {sensors}, publish = '{level}/{{n}}', every_s = 0.4, keep_alive_s = 2 }}"
            ),
            format!(
                "{{ name = '{logger}', count = {loggers}, subscribe = ['{level}/#'], keep_alive_s = 2 }}"
            ),
        ];
        if self.is_reversed {
            links.reverse();
            groups.reverse();
        }
        let (settings, seconds, links, groups) =
            (&self.settings, self.seconds, links.join(", "), groups.join(", "));
        let text = format!("{settings}seconds = {seconds}\nlinks = [{links}]\nclients = [{groups}]");
        let point = plan(&text, &[]).expect(&text).points.remove(0);
        estimates(&Vec::from_iter((0..SEEDS).map(|seed| simulate(&point, seed).sample)))
    }
}

#[test]
fn names_order_and_length_move_no_result_beyond_its_interval() {
    for file in (0..FILES).map(SiteFile::generate) {
        let mut variants = vec![
            ("renamed", SiteFile { names: ["z", "y", "x", "device", "archive", "top"], ..file.clone() }),
            ("reordered", SiteFile { is_reversed: true, ..file.clone() }),
        ];
        // The time and the length of a fault are shares of the run, so a longer run has another fault.
        variants.extend((!file.has_fault).then(|| ("longer", SiteFile { seconds: 18, ..file.clone() })));
        let original = file.estimates();
        for (change, variant) in variants {
            let changed = variant.estimates();
            // The outage is a maximum over time.
            for metric in METRICS.iter().filter(|it| change != "longer" || **it != Metric::OutageMs) {
                let (before, after) = (original[metric], changed[metric]);
                assert!(
                    before.low() <= after.high() && after.low() <= before.high(),
                    "{}{change}: {metric:?} moves from {before:?} to {after:?}",
                    file.settings
                );
            }
        }
    }
}
