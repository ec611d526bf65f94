//! Resumable campaigns. The tasks are split into pieces, and each finished piece is saved as a
//! checkpoint, so an interruption loses at most one piece.
//!
//! A checkpoint is reused only if the same build made exactly the same runs. Parameters that leave
//! those runs unchanged may differ, so a campaign can be extended with more seeds.

use super::manifest::{CampaignManifest, SEEDED_BUG_KEY, hash_text};
use super::{PlannedRun, Summary, result_file, run_while};
use crate::check::trial::TrialResult;
use serde::{Deserialize, Serialize};
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The default number of runs in each checkpoint.
pub(crate) const PIECE_RUNS: usize = 1_000;

/// The directory and the settings of a resumable campaign.
#[derive(Debug)]
pub(crate) struct CheckpointStore<'a> {
    /// The directory. It is created if necessary.
    pub directory: &'a Path,
    /// The number of runs in each checkpoint. At least 1.
    pub piece_runs: usize,
    /// The identity of the campaign.
    pub manifest: &'a CampaignManifest,
}

#[derive(Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
struct Checkpoint {
    summary: Summary,
    campaign: CheckpointOrigin,
}

#[derive(Serialize, Deserialize)]
struct CheckpointOrigin {
    #[serde(flatten)]
    manifest: CampaignManifest,
    /// A hash of the inputs of all runs in the checkpoint.
    runs: String,
}

impl CheckpointStore<'_> {
    /// Makes the runs that have no checkpoint yet, and returns the summary of all runs. No new run
    /// begins once `keep_running` returns false. `on_resumed` gets the number of runs in each loaded checkpoint.
    ///
    /// # Errors
    /// If the directory cannot be read or written, or if a checkpoint is damaged or belongs to
    /// another build or campaign. All checkpoints are verified before the first new run.
    pub(crate) fn run(
        &self,
        tasks: &[PlannedRun],
        jobs: usize,
        perform: impl Fn(&PlannedRun) -> TrialResult + Sync,
        keep_running: impl Fn() -> bool + Sync,
        mut on_trial: impl FnMut(&TrialResult),
        mut on_resumed: impl FnMut(usize),
    ) -> io::Result<Summary> {
        fs::create_dir_all(self.directory)?;
        let mut pieces = Vec::new();
        for (number, tasks) in tasks.chunks(self.piece_runs).enumerate() {
            let path = self.path(number, tasks);
            let saved = path.try_exists()?.then(|| self.load(&path, tasks)).transpose();
            let saved = saved.map_err(|cause| io::Error::other(format!("{} {cause}", path.display())))?;
            pieces.push((path, tasks, saved));
        }
        // Start from a summary of no runs, which lists the campaign's coverage points with a count of zero.
        let mut total = run_while(tasks, 1, &perform, false, || false, |_| {});
        for (path, tasks, saved) in pieces {
            if let Some(summary) = saved {
                on_resumed(tasks.len());
                total.join(summary);
            } else if keep_running() {
                let summary = run_while(tasks, jobs, &perform, false, &keep_running, &mut on_trial);
                if summary.seeds + summary.regressions == tasks.len() as u64 {
                    self.save(&path, tasks, &summary)?;
                }
                total.join(summary);
            }
        }
        Ok(total)
    }

    fn path(&self, number: usize, tasks: &[PlannedRun]) -> PathBuf {
        let scenario = tasks[0].family.name.replace('/', "-");
        self.directory.join(format!("{number:05}-{scenario}-{}-{}.json", tasks[0].seed, tasks.len()))
    }

    fn hash_runs(&self, tasks: &[PlannedRun]) -> String {
        let line = |task: &PlannedRun| format!("{} {} {}\n", task.family.name, task.seed, task.regression);
        let shared = [self.manifest.option(SEEDED_BUG_KEY), self.manifest.scenario_hash()];
        hash_text(
            &(tasks.iter().map(line).collect::<String>() + &shared.map(Option::unwrap_or_default).join("\n")),
        )
    }

    /// Loads and verifies a checkpoint. An error continues a sentence that starts with the path.
    fn load(&self, path: &Path, tasks: &[PlannedRun]) -> Result<Summary, String> {
        let checkpoint = result_file::read(path, "summary", "a checkpoint")
            .and_then(result_file::parse::<Checkpoint>)
            .map_err(|cause| format!("{cause}. Delete the file to repeat its runs"))?;
        match self.mismatch(&checkpoint.campaign, tasks) {
            Some(cause) => Err(format!(
                "{cause}. Resume with the original executable and options, or use another directory"
            )),
            None => Ok(checkpoint.summary),
        }
    }

    fn mismatch(&self, origin: &CheckpointOrigin, tasks: &[PlannedRun]) -> Option<String> {
        if let Some(builds) = origin.manifest.build_difference(self.manifest) {
            return Some(format!("and this command have different builds ({builds})"));
        }
        (origin.runs != self.hash_runs(tasks)).then(|| {
            match origin.manifest.parameter_differences(self.manifest).join("; ").as_str() {
                "" => "holds other seeds than this campaign needs".to_owned(),
                differences => format!("and this command have different parameters ({differences})"),
            }
        })
    }

    /// Writes a checkpoint atomically, so that neither a kill nor a power loss leaves half a file.
    fn save(&self, path: &Path, tasks: &[PlannedRun], summary: &Summary) -> io::Result<()> {
        #[derive(Serialize)]
        struct CheckpointBody<'a> {
            summary: &'a Summary,
        }
        let origin = CheckpointOrigin { manifest: self.manifest.clone(), runs: self.hash_runs(tasks) };
        // As for any other file, the umask decides who may read it.
        let permissions = Permissions::from_mode(0o666);
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(self.directory)?;
        file.write_all(result_file::render(&CheckpointBody { summary }, &origin)?.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::trial;
    use crate::generate::families;
    use crate::run::campaign;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn tasks() -> Vec<PlannedRun> {
        campaign::unknown(campaign::tasks(0, 7, families::find("pubcomp-without-delivery")))
    }

    fn json(summary: &Summary) -> String {
        serde_json::to_string(summary).expect("a summary has a JSON form")
    }

    /// Runs a campaign with three runs in each checkpoint. Returns the summary and the number of resumed
    /// runs.
    fn run(directory: &Path, keep_running: impl Fn() -> bool + Sync) -> io::Result<(Summary, usize)> {
        let manifest = CampaignManifest { build: "0".to_owned(), ..CampaignManifest::default() };
        let checkpoints = CheckpointStore { directory, piece_runs: 3, manifest: &manifest };
        let perform = |task: &PlannedRun| trial::run(task.family, task.seed);
        let mut resumed = 0;
        let summary = checkpoints.run(&tasks(), 1, perform, keep_running, |_| {}, |runs| resumed += runs)?;
        Ok((summary, resumed))
    }

    #[test]
    fn a_resumed_campaign_has_the_same_result() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let directory = directory.path();
        let resume = || run(directory, || true).map(|(summary, resumed)| (json(&summary), resumed));
        let expected = json(&campaign::run(&tasks(), 2, |_| {}));
        assert_eq!(resume().expect("the directory is empty"), (expected.clone(), 0));
        let files = fs::read_dir(directory).expect("the directory exists");
        let mut files: Vec<PathBuf> = files.map(|file| file.expect("the entry is readable").path()).collect();
        files.sort();
        assert_eq!(files.len(), 3);
        fs::remove_file(&files[1]).expect("the checkpoint exists");
        assert_eq!(resume().expect("the checkpoints match"), (expected, 4));

        // An interrupted batch gets no checkpoint. `keep_running` is called before the batch and before each
        // run.
        fs::remove_file(&files[0]).expect("the checkpoint exists");
        let checks = AtomicUsize::new(0);
        let interrupted = run(directory, || checks.fetch_add(1, Ordering::Relaxed) < 3);
        let (summary, resumed) = interrupted.expect("the checkpoints match");
        assert_eq!((summary.seeds, resumed), (6, 4));
        assert!(!files[0].exists());
        assert_eq!(resume().expect("the checkpoints match").1, 4);

        fs::copy(&files[0], &files[1]).expect("the checkpoint exists");
        assert!(resume().expect_err("the copy has other seeds").to_string().contains("holds other seeds"));
    }
}
