//! The seeds that first found a defect. Campaigns run them before the requested seeds.
//!
//! A seed yields another run when its scenario family or the broker's timing changes. The lasting test
//! of each defect is therefore a scenario file in the repository's `chaos-scenarios/regressions`.

use serde::Deserialize;

/// A seed that found a defect.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegressionSeed {
    /// The name of the scenario family.
    pub family: String,
    /// The seed.
    pub seed: u64,
    /// The defect.
    pub why: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RegressionFile {
    #[serde(default)]
    regression: Vec<RegressionSeed>,
}

/// The seeds in `regressions.toml`.
///
/// # Panics
/// If the file, which is compiled into the program, is invalid.
pub fn all() -> Vec<RegressionSeed> {
    let file: RegressionFile =
        toml::from_str(include_str!("../../regressions.toml")).expect("regressions.toml is well formed");
    file.regression
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_regression_names_a_known_family() {
        for regression in super::all() {
            assert!(crate::generate::families::find(&regression.family).is_some(), "{}", regression.family);
            assert!(!regression.why.is_empty());
        }
    }
}
