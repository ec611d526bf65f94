//! One build of `chaos` that contains all seeded bugs of the core, each behind a run-time switch. The tasks
//! reuse it until a source file or a patch changes.

use crate::cargo;
use crate::error::{Error, Result};
use crate::files;
use crate::regression;
use crate::sample::hash;
use crate::sandbox::{BuildSandbox, BuildStrategy, SourceChange, tracked_files};
use crate::search::BuggyProgram;
use crate::seeded_bug::{self, BugArea, SeededBug};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Tracked directories whose files do not affect the runs of `chaos`.
const NOT_COMPILED: [&str; 4] = [seeded_bug::DIR, regression::DIR, "ci/xtask/src", "docs"];

pub(crate) struct SharedBuild {
    pub(crate) sandbox: BuildSandbox,
    /// The path of a copy of the `chaos` binary. Cargo's output file is overwritten whenever a seeded bug is
    /// built separately.
    pub(crate) chaos: PathBuf,
    /// The number that enables each seeded bug at run time, keyed by bug name.
    switches: BTreeMap<String, String>,
    /// The error message of each patch that does not apply, keyed by bug name.
    rejected: BTreeMap<String, String>,
}

impl SharedBuild {
    /// Builds one `chaos` binary with the `selected` seeded bugs and those of the repository. Reuses the
    /// previous binary if it is up to date and contains all of `selected`.
    ///
    /// `needs_sources` forces a rebuild, which also writes the bugs into the sandbox's sources. The tests
    /// that a patch names in its `Judge:` line are compiled from those sources.
    pub(crate) fn new(selected: &[SeededBug], needs_sources: bool) -> Result<Self> {
        let sandbox = BuildSandbox::open("seeded-bugs")?;
        let mut bugs = selected.to_vec();
        let is_other = |bug: &SeededBug| selected.iter().all(|chosen| chosen.name != bug.name);
        let others = SeededBug::load_all(Path::new(seeded_bug::DIR))?.into_iter();
        bugs.extend(others.filter(|bug| bug.kind != BugArea::Runtime && is_other(bug)));
        let rejected = sandbox.prepare_patches(&bugs)?;

        // `manifest` lists the hashes of the sources and patches of the last build. `changes` holds the
        // output of the `switches` tool, with the number that enables each seeded bug.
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
            files::write(&changes, sandbox.plant_switched(&cargo::chaos().into_json_command())?)?;
            files::copy(&sandbox.build(cargo::chaos())?, &chaos)?;
            files::write(&manifest, inputs(&bugs).into_iter().collect::<Vec<_>>().join("\n"))?;
        }
        let switched = SourceChange::parse_all(&files::read(&changes)?)?.into_iter();
        let switched = switched.filter(|change| change.fate == BuildStrategy::Switched);
        let switches = switched.map(|change| (change.name, change.number)).collect();
        Ok(SharedBuild { sandbox, chaos, switches, rejected })
    }

    /// The shared `chaos` binary with `bug` enabled. `None` if that binary does not contain the bug.
    pub(crate) fn switched(&self, bug: &SeededBug) -> Option<BuggyProgram> {
        let switch = Some(self.switches.get(&bug.name)?.clone());
        Some(BuggyProgram { chaos: self.chaos.clone(), switch, baseline: self.chaos.clone() })
    }

    /// Whether `bug` needs a separate build: its patch applies, but cannot be enabled at run time because it
    /// changes more than function bodies.
    pub(crate) fn needs_own_build(&self, bug: &SeededBug) -> bool {
        !self.switches.contains_key(&bug.name) && !self.rejected.contains_key(&bug.name)
    }

    /// A `chaos` binary with `bug` enabled. Builds a separate binary if the shared one does not contain the
    /// bug. The inner error means that the patch does not apply or does not compile.
    pub(crate) fn subject(&self, bug: &SeededBug) -> Result<std::result::Result<BuggyProgram, String>> {
        if let Some(error) = self.rejected.get(&bug.name) {
            return Ok(Err(error.clone()));
        }
        if let Some(subject) = self.switched(bug) {
            return Ok(Ok(subject));
        }
        eprintln!("{}: cannot be enabled at run time; building it separately", bug.name);
        self.sandbox.plant(bug)?;
        let chaos = self.sandbox.file(&format!("{}.chaos", bug.name));
        match self.sandbox.build(cargo::chaos().capturing_errors()) {
            Ok(built) => files::copy(&built, &chaos)?,
            Err(Error::Command { stderr, .. }) if stderr.contains("could not compile") => {
                files::write(self.sandbox.file(&format!("{}.err", bug.name)), &stderr)?;
                let first = stderr.lines().find(|line| line.starts_with("error")).unwrap_or_default();
                return Ok(Err(format!("does not compile: {first}")));
            }
            Err(error) => return Err(error),
        }
        Ok(Ok(BuggyProgram { chaos, switch: None, baseline: self.chaos.clone() }))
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
