//! One build of `chaos` that contains all seeded bugs of the core, each behind a run-time switch. The tasks reuse it
//! until a source file or a patch changes.

use crate::cargo;
use crate::error::{Error, Result};
use crate::files;
use crate::regression;
use crate::sample::hash;
use crate::sandbox::{Change, Fate, Sandbox, tracked_files};
use crate::search::Subject;
use crate::seeded_bug::{self, Kind, SeededBug};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Tracked directories whose files do not affect the runs of `chaos`.
const NOT_COMPILED: [&str; 4] = [seeded_bug::DIR, regression::DIR, "ci/xtask/src", "docs"];

pub(crate) struct SharedBuild {
    pub(crate) sandbox: Sandbox,
    /// A copy of the program, because the build of a single bug replaces the original.
    pub(crate) chaos: PathBuf,
    /// The switch numbers, by the names of the bugs.
    switches: BTreeMap<String, String>,
    /// The error messages of the patches that do not apply, by name.
    rejected: BTreeMap<String, String>,
}

impl SharedBuild {
    /// Builds `chaos` with `selected` and the bugs of the repository, unless the last build contains `selected`.
    ///
    /// The tests of a patch's `Judge:` line need the sandbox's sources to contain the switches too, so
    /// `needs_sources` always rebuilds.
    pub(crate) fn new(selected: &[SeededBug], needs_sources: bool) -> Result<Self> {
        let sandbox = Sandbox::open("mistakes")?;
        let mut bugs = selected.to_vec();
        let is_other = |bug: &SeededBug| selected.iter().all(|chosen| chosen.name != bug.name);
        let others = SeededBug::load_all(Path::new(seeded_bug::DIR))?.into_iter();
        bugs.extend(others.filter(|bug| bug.kind != Kind::Runtime && is_other(bug)));
        let rejected = sandbox.prepare_patches(&bugs)?;

        // The manifest has a line for each input of the build. `changes` is the output of `switches`.
        let [chaos, manifest, changes] = ["chaos", "manifest", "changes"].map(|name| sandbox.file(name));
        let sources = sources_hash()?;
        let inputs = |bugs: &[SeededBug]| -> BTreeSet<String> {
            let patches = bugs.iter().map(|bug| format!("{} {:x}", bug.name, bug.hash));
            patches.chain([format!("sources {sources:x}")]).collect()
        };
        let built = if manifest.exists() { files::read(&manifest)? } else { String::new() };
        if needs_sources || !inputs(selected).iter().all(|input| built.lines().any(|line| line == input)) {
            eprintln!("building chaos with {} seeded bugs", bugs.len() - rejected.len());
            files::write(&manifest, "")?;
            // The build doubles as the type check, so the dependencies need no `cargo check`.
            files::write(
                &changes,
                sandbox.plant_switched(&cargo::chaos_of_workspace().into_json_command())?,
            )?;
            files::copy(&sandbox.build(cargo::chaos_of_workspace())?, &chaos)?;
            files::write(&manifest, inputs(&bugs).into_iter().collect::<Vec<_>>().join("\n"))?;
        }
        let switched = Change::parse_all(&files::read(&changes)?)?.into_iter();
        let switched = switched.filter(|change| change.fate == Fate::Switched);
        let switches = switched.map(|change| (change.name, change.number)).collect();
        Ok(SharedBuild { sandbox, chaos, switches, rejected })
    }

    /// The program with `bug`, if the bug is in the shared build.
    pub(crate) fn switched(&self, bug: &SeededBug) -> Option<Subject> {
        let switch = Some(self.switches.get(&bug.name)?.clone());
        Some(Subject { chaos: self.chaos.clone(), switch, baseline: self.chaos.clone() })
    }

    /// Whether the patch of `bug` applies, but changes more than function bodies.
    pub(crate) fn needs_own_build(&self, bug: &SeededBug) -> bool {
        !self.switches.contains_key(&bug.name) && !self.rejected.contains_key(&bug.name)
    }

    /// The program with `bug`, which is built on its own if it has no switch. The inner error says that the patch does not
    /// apply or does not compile.
    pub(crate) fn subject(&self, bug: &SeededBug) -> Result<std::result::Result<Subject, String>> {
        if let Some(error) = self.rejected.get(&bug.name) {
            return Ok(Err(error.clone()));
        }
        if let Some(subject) = self.switched(bug) {
            return Ok(Ok(subject));
        }
        eprintln!("{}: has no switch, and is built on its own", bug.name);
        self.sandbox.plant(bug)?;
        let chaos = self.sandbox.file(&format!("{}.chaos", bug.name));
        match self.sandbox.build(cargo::chaos_of_workspace().capturing_errors()) {
            Ok(built) => files::copy(&built, &chaos)?,
            Err(Error::Command { stderr, .. }) if stderr.contains("could not compile") => {
                files::write(self.sandbox.file(&format!("{}.err", bug.name)), &stderr)?;
                let first = stderr.lines().find(|line| line.starts_with("error")).unwrap_or_default();
                return Ok(Err(format!("does not compile: {first}")));
            }
            Err(error) => return Err(error),
        }
        Ok(Ok(Subject { chaos, switch: None, baseline: self.chaos.clone() }))
    }
}

fn sources_hash() -> Result<u64> {
    let mut hashes = Vec::new();
    for path in tracked_files()? {
        if !NOT_COMPILED.iter().any(|dir| path.starts_with(dir)) {
            hashes.extend(path.as_os_str().as_encoded_bytes());
            hashes.extend(hash(&fs::read(&path).map_err(Error::file(&path))?).to_le_bytes());
        }
    }
    Ok(hash(&hashes))
}
