//! The identity of a campaign: the build that made its runs, and the parameters that selected them.
//!
//! A build is identified by a hash of the executable. Copies of one executable agree on every
//! machine, and any change to the broker, the simulator or the checkers changes the hash. The
//! hashes detect accidents, not forgery.

use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::escape::shell_word;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh64::{Xxh64, xxh64};

/// The key of `--seeded-bug` in [`CampaignManifest::options`]. Released result files use the option's former
/// name.
pub(crate) const SEEDED_BUG_KEY: &str = "mistake";

/// The build and the parameters, which all parts of a campaign share.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CampaignManifest {
    /// The hash of the executable that made the runs.
    pub build: String,
    /// The hash of the `quorate` executable, for the engine `process`.
    pub broker_build: Option<String>,
    /// The options of `chaos run` that affect the results, by long name. A flag has an empty value.
    pub options: BTreeMap<String, String>,
    /// The scenario file, if the campaign runs one.
    pub scenario_file: Option<ScenarioFileHash>,
    /// The files and `--vary` options of `chaos compare`. Empty for `chaos run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sweep: Vec<String>,
}

/// A scenario file. Only its content is compared, because the path may differ between machines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScenarioFileHash {
    /// The path on the command line.
    pub path: String,
    /// The hash of the content.
    pub hash: String,
}

impl CampaignManifest {
    /// A manifest for the running executable, without parameters.
    ///
    /// # Errors
    /// If the executable cannot be read.
    pub(crate) fn of_this_build() -> io::Result<Self> {
        // This link still leads to the running executable after a rebuild has replaced the file.
        let link = PathBuf::from("/proc/self/exe");
        let build = hash_file(&if link.exists() { link } else { std::env::current_exe()? })?;
        Ok(CampaignManifest { build, ..CampaignManifest::default() })
    }

    /// Describes how the executables differ from those of `other`, as `OURS and THEIRS`.
    pub(crate) fn build_difference(&self, other: &CampaignManifest) -> Option<String> {
        if self.build != other.build {
            return Some(format!("chaos {} and {}", self.build, other.build));
        }
        let (ours, theirs) = self.broker_build.as_ref().zip(other.broker_build.as_ref())?;
        (ours != theirs).then(|| format!("quorate {ours} and {theirs}"))
    }

    /// Describes each parameter that differs from `other`, as `NAME: OURS and THEIRS`.
    pub(crate) fn parameter_differences(&self, other: &CampaignManifest) -> Vec<String> {
        let names: BTreeSet<&String> = self.options.keys().chain(other.options.keys()).collect_btree();
        let sweeps = [self, other].map(|manifest| manifest.sweep.join(" "));
        let options = names
            .into_iter()
            .map(|name| (flag(name), self.option(name), other.option(name)))
            .chain([("sweep".to_owned(), Some(&*sweeps[0]), Some(&*sweeps[1]))])
            .chain([("scenario file content".to_owned(), self.scenario_hash(), other.scenario_hash())]);
        let show = |value: Option<&str>| match value {
            None => "not set".to_owned(),
            Some("") => "set".to_owned(),
            Some(value) => shell_word(value),
        };
        options
            .filter(|(_, ours, theirs)| ours != theirs)
            .map(|(name, ours, theirs)| format!("{name}: {} and {}", show(ours), show(theirs)))
            .collect()
    }

    /// The value of an option, unless it has its default.
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// The hash of the scenario file.
    pub(crate) fn scenario_hash(&self) -> Option<&str> {
        self.scenario_file.as_ref().map(|file| file.hash.as_str())
    }

    /// The shell command that runs the whole campaign, followed by `extra` arguments.
    pub(crate) fn command(&self, extra: &[String]) -> String {
        let mut words = vec!["chaos".to_owned()];
        if self.sweep.is_empty() {
            words.push("run".to_owned());
            words.extend(self.scenario_file.iter().map(|file| file.path.clone()));
        } else {
            words.push("compare".to_owned());
            words.extend_from_slice(&self.sweep);
        }
        for (name, value) in &self.options {
            words.push(flag(name));
            words.extend((!value.is_empty()).then(|| value.clone()));
        }
        words.iter().chain(extra).map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
    }
}

/// One of `count` parts of a campaign: every `count`th run, starting with run number `index`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CampaignPart {
    /// From 1 to `count`.
    pub index: usize,
    /// The number of parts.
    pub count: usize,
    /// Whether a signal stopped the part before its last run.
    pub interrupted: bool,
    /// The options of `chaos run` that resume an interrupted part from its checkpoints.
    pub resume_options: Vec<String>,
}

impl fmt::Display for CampaignPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

/// Hashes the content of a file.
///
/// # Errors
/// If the file cannot be read. The message names the file.
pub(crate) fn hash_file(path: &Path) -> io::Result<String> {
    let read = || {
        let mut file = BufReader::with_capacity(1 << 16, File::open(path)?);
        let mut hasher = Xxh64::new(0);
        while let chunk @ [_, ..] = file.fill_buf()? {
            hasher.update(chunk);
            let length = chunk.len();
            file.consume(length);
        }
        Ok(format!("{:016x}", hasher.digest()))
    };
    read().map_err(|error: io::Error| {
        io::Error::new(error.kind(), format!("cannot hash {}: {error}", path.display()))
    })
}

pub(super) fn hash_text(text: &str) -> String {
    format!("{:016x}", xxh64(text.as_bytes(), 0))
}

/// The flag of `chaos run` for a key of [`CampaignManifest::options`].
fn flag(key: &str) -> String {
    format!("--{}", if key == SEEDED_BUG_KEY { "seeded-bug" } else { key })
}
