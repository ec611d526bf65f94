//! The regression scenarios: scenario files that each expose a seeded bug.

use crate::error::Result;
use crate::files;
use crate::search::SearchStage;
use crate::seeded_bug::SeededBug;
use std::path::{Path, PathBuf};

pub(crate) const DIR: &str = "chaos-scenarios/regressions";
const BUG_PREFIX: &str = "# Seeded bug: ";

/// How many seeds are tried to check that a regression scenario still exposes its seeded bug. Scenarios are
/// recorded with a failure rate of 1 % or more, so the chance that no seed fails is below 10^-13.
pub(crate) const CHECK_SEEDS: u64 = 3_000;

#[derive(Debug, PartialEq)]
pub(crate) struct RegressionFile {
    pub(crate) path: PathBuf,
    pub(crate) bug: String,
    pub(crate) seed: u64,
    /// The scenario family from which this scenario was minimized.
    pub(crate) family: Option<String>,
}

impl RegressionFile {
    pub(crate) fn path_of(bug: &str) -> PathBuf {
        Path::new(DIR).join(format!("{bug}.toml"))
    }

    /// The regression scenario of a seeded bug, if it has one.
    pub(crate) fn of(bug: &SeededBug) -> Result<Option<Self>> {
        let path = RegressionFile::path_of(&bug.name);
        Ok(if path.exists() { RegressionFile::parse(&path, &files::read(&path)?) } else { None })
    }

    /// The comment at the top of a regression scenario file, which describes and names the seeded bug.
    pub(crate) fn header(bug: &SeededBug) -> String {
        format!("# {}\n{BUG_PREFIX}{}\n", bug.description, bug.name)
    }

    /// Parses a regression scenario file. Returns `None` if its header names no seeded bug.
    pub(crate) fn parse(path: &Path, text: &str) -> Option<Self> {
        let top_level = |key: &str| {
            text.lines().take_while(|line| !line.starts_with('[')).find_map(|line| line.strip_prefix(key))
        };
        Some(RegressionFile {
            path: path.to_owned(),
            bug: top_level(BUG_PREFIX)?.trim().to_owned(),
            seed: top_level("seed = ").and_then(|seed| seed.parse().ok()).unwrap_or(0),
            family: top_level("name = ").map(|name| name.trim_matches('"').to_owned()),
        })
    }

    pub(crate) fn name(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// The seeds to run this scenario with. At least one of them must fail when the seeded bug is enabled.
    pub(crate) fn stage(&self) -> SearchStage {
        SearchStage::new(&[&self.path.to_string_lossy()], self.seed..self.seed + CHECK_SEEDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_and_the_top_level_keys_are_read() {
        let text =
            "# Acks early.\n# Seeded bug: 01-a\nname = \"swarm\"\nseed = 7\n\n[[client]]\nname = \"b\"\n";
        let expected =
            RegressionFile { path: "a".into(), bug: "01-a".into(), seed: 7, family: Some("swarm".into()) };
        assert_eq!(RegressionFile::parse(Path::new("a"), text), Some(expected));

        let unnamed =
            RegressionFile::parse(Path::new("a"), "# Seeded bug: 01-a\n[[client]]\nname = \"b\"\n").unwrap();
        assert_eq!((unnamed.seed, unnamed.family), (0, None));
        assert_eq!(RegressionFile::parse(Path::new("a"), "seed = 7\n"), None);
    }
}
