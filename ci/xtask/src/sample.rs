//! Reproducible random samples, and the confidence interval of a proportion.

use crate::args::Args;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use std::num::NonZeroUsize;
use std::process::Command;

/// The 97.5th percentile of the standard normal distribution.
const Z_95: f64 = 1.959_964;

/// The abbreviated hash of the current commit. It is the default `--sample-key`, which seeds the sampling.
pub(crate) fn commit() -> Result<String> {
    Ok(Command::new("git").args(["rev-parse", "HEAD"]).read()?.chars().take(12).collect())
}

/// The options `--sample` and `--sample-key`.
#[derive(Debug, PartialEq)]
pub(crate) struct SampleOptions {
    pub(crate) size: usize,
    pub(crate) key: String,
}

impl SampleOptions {
    pub(crate) fn parse(args: &mut Args) -> Result<Option<Self>> {
        match (args.number("--sample")?.map(NonZeroUsize::get), args.value("--sample-key")?) {
            (Some(size), key) => Ok(Some(SampleOptions { size, key: key.map_or_else(commit, Ok)? })),
            (None, Some(_)) => Err(Error::Usage("--sample-key needs --sample".to_owned())),
            (None, None) => Ok(None),
        }
    }

    /// The command-line options that reproduce this random sample.
    pub(crate) fn options(&self) -> String {
        format!("--sample {} --sample-key {}", self.size, self.key)
    }

    /// Draws a sample of `items` without replacement, and keeps their order. The result depends only on
    /// `--sample-key` and the items' names.
    pub(crate) fn choose<T>(&self, items: Vec<T>, name: impl Fn(&T) -> &str) -> Vec<T> {
        let mut ranked: Vec<(usize, T)> = items.into_iter().enumerate().collect();
        ranked.sort_by_cached_key(|(_, item)| hash(format!("{}\0{}", self.key, name(item)).as_bytes()));
        ranked.truncate(self.size);
        ranked.sort_by_key(|(index, _)| *index);
        ranked.into_iter().map(|(_, item)| item).collect()
    }
}

/// FNV-1a with the finalizer of SplitMix64. Unlike the standard library's hash, it is the same in every Rust
/// version.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, fnv);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// The 95 % Wilson score interval of a proportion, in percent.
pub(crate) fn confidence_interval(successes: usize, trials: usize) -> (f64, f64) {
    let (successes, trials, z_squared) = (successes as f64, trials as f64, Z_95 * Z_95);
    let center = successes + z_squared / 2.0;
    let margin = Z_95 * (successes * (trials - successes) / trials.max(1.0) + z_squared / 4.0).sqrt();
    let percent = |bound: f64| (100.0 * bound / (trials + z_squared)).clamp(0.0, 100.0);
    (percent(center - margin), percent(center + margin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn sample(size: usize, key: &str) -> Vec<String> {
        let names = (10..60).map(|number| format!("bug-{number}")).collect();
        SampleOptions { size, key: key.into() }.choose(names, |name| name)
    }

    #[test]
    fn a_sample_is_reproducible_and_ordered() {
        assert_eq!(sample(5, "a"), sample(5, "a"));
        assert_ne!(sample(5, "a"), sample(5, "b"));
        assert!(sample(5, "a").is_sorted());
        assert_eq!((sample(5, "a").len(), sample(500, "a").len()), (5, 50));
    }

    #[test]
    fn samples_rotate_through_all_items() {
        let chosen: BTreeSet<String> = (0..50).flat_map(|key| sample(10, &key.to_string())).collect();
        assert_eq!(chosen.len(), 50);
    }

    #[test]
    fn intervals_match_the_wilson_formula() {
        let text = |(low, high): (f64, f64)| format!("{low:.1} {high:.1}");
        assert_eq!(text(confidence_interval(50, 100)), "40.4 59.6");
        assert_eq!(text(confidence_interval(10, 10)), "72.2 100.0");
        assert_eq!(text(confidence_interval(0, 0)), "0.0 100.0");
    }
}
