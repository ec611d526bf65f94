//! `chaos study`: regenerates the data in `docs/report`, and the charts, tables and numbers that show it.
//!
//! Its inputs from real machines are `validation.csv` and the files `real-*`, which `ci/study` measures.
//! `misuse.json` is copied by hand from the table that `ci/misuse` prints.

mod balance;
mod calibration;
mod campus;
mod capacity;
mod data;
mod figure;
mod lab;
mod pages;
mod pairs;
mod runs;
mod security;
mod timeline;
mod validation;

pub use pages::render;

use crate::study::compare;
use crate::study::deployment::{ComparisonOptions, Deployment};
use crate::study::experiment::{CpuCosts, json_lines, read_costs};
use data::{EXPERIMENTS, REPORT, read_json, write};
use sim::measure::{PerCpuOperation, SecurityCosts};
use std::path::Path;
use std::process::{Command, Stdio};

const COSTS: &str = "chaos-scenarios/cpu-costs.json";
const DEPLOYMENTS: &str = "chaos-scenarios/deployments";
/// The defaults of `chaos compare`, without and with a file.
const COMPARISON_SEEDS: u64 = 8;
const EXPERIMENT_SEEDS: u64 = 5;
/// About a third of these seeds restore the surviving disk.
const RESTORE_SEEDS: u64 = 30;
/// A run with thousands of clients already averages over shard placements, so it needs few seeds.
const LARGE_RUN_SEEDS: u64 = 3;
const CAMPUS_SEEDS: u64 = 2;
const EXAMPLES: [&str; 5] = ["smart-building", "vehicle-fleet", "factory", "alarms", "firmware"];
const EXAMPLE_CLIENTS_MAX: u64 = 1_000;

/// A step of the study. It reads the files of earlier steps.
#[derive(Debug)]
pub struct StudyStep {
    /// The name for `--only`.
    pub name: &'static str,
    run: fn(&mut StudyRunner<'_>) -> Result<(), String>,
}

impl StudyStep {
    /// All parts, in order.
    pub(crate) const ALL: [StudyStep; 12] = [
        StudyStep { name: "calibration", run: |study| study.calibration() },
        StudyStep { name: "capacity", run: |study| study.capacity() },
        StudyStep { name: "balance", run: |study| study.balance() },
        StudyStep { name: "security", run: |study| study.security() },
        StudyStep { name: "lab", run: |study| study.lab() },
        StudyStep { name: "experiments", run: |study| study.experiments() },
        StudyStep { name: "timeline", run: |study| study.timeline() },
        StudyStep { name: "comparison", run: |study| study.comparison() },
        StudyStep { name: "restore", run: |study| study.restore() },
        StudyStep { name: "deployments", run: |study| study.deployments() },
        StudyStep { name: "campus", run: |study| study.campus() },
        StudyStep { name: "pages", run: |study| study.pages() },
    ];
}

/// Runs `part` in the repository at `root`, on `jobs` threads. Calls `done` after each simulation.
///
/// # Errors
/// If a file cannot be read or written, a simulation fails, or the data contradicts a claim of the report.
pub fn run(part: &StudyStep, root: &Path, jobs: usize, done: &mut dyn FnMut()) -> Result<(), String> {
    if !root.join(REPORT).is_dir() {
        return Err(format!(
            "there is no directory {REPORT}; run this command in the root of the repository"
        ));
    }
    (part.run)(&mut StudyRunner { root, jobs, done })
}

/// Fits the cost model to the output of `bench --calibrate`. Also returns a table of the residuals.
pub(crate) fn fit(measurements: &str, jobs: usize) -> Result<(CpuCosts, String), String> {
    let real: pairs::CalibrationResults = serde_json::from_str(measurements)
        .map_err(|error| format!("the measurements are not those of `bench --calibrate`: {error}"))?;
    let (costs, residuals) = calibration::fit(&real.validated()?, jobs, &mut || {})?;
    Ok((costs, calibration::table(&residuals)))
}

struct StudyRunner<'a> {
    root: &'a Path,
    jobs: usize,
    done: &'a mut dyn FnMut(),
}

impl StudyRunner<'_> {
    fn calibration(&mut self) -> Result<(), String> {
        let (costs, residuals) = calibration::fit(&self.real_nodes()?, self.jobs, self.done)?;
        write(&self.root.join(COSTS), &CpuCosts::from(costs.cpu_us).to_json())?;
        self.store("costs", &costs.to_json())?;
        self.store("calibration", &json_lines(&residuals)?)
    }

    fn capacity(&mut self) -> Result<(), String> {
        let points =
            capacity::measure(&self.real_nodes()?, self.costs_us()?, LARGE_RUN_SEEDS, self.jobs, self.done)?;
        self.store("capacity", &json_lines(&points)?)
    }

    fn balance(&mut self) -> Result<(), String> {
        let rows =
            balance::measure(&self.real_nodes()?, self.costs_us()?, LARGE_RUN_SEEDS, self.jobs, self.done)?;
        self.store("balance", &json_lines(&rows)?)
    }

    fn security(&self) -> Result<(), String> {
        self.store("security", &json_lines(&security::rows(&self.real_nodes()?.security)?)?)
    }

    fn lab(&mut self) -> Result<(), String> {
        let lab: lab::LabMeasurements = read_json(&data::path(self.root, "real-lab"))?;
        let rows = lab.compare(&self.real_nodes()?.host, self.secured_costs()?)?;
        (self.done)();
        self.store("lab", &json_lines(&rows)?)
    }

    /// Runs the command that the report gives its readers, with the costs that were just fitted.
    fn experiments(&mut self) -> Result<(), String> {
        let chaos =
            std::env::current_exe().map_err(|error| format!("cannot find this executable: {error}"))?;
        let example = chaos.with_file_name("rendezvous-chaos");
        for name in EXPERIMENTS {
            let (program, options) = match name {
                "locality" => (&example, format!("--costs {COSTS}")),
                // The capacity assumes the disk of the real nodes, as in the part `capacity`.
                "scaling" => {
                    (&chaos, format!("--capacity --seeds {LARGE_RUN_SEEDS} --costs {REPORT}/costs.json"))
                }
                _ => (&chaos, format!("--costs {COSTS}")),
            };
            self.compare(program, name, &format!("{options} --csv {REPORT}/{name}.csv"))?;
        }
        let map = format!("--vary locality=50 --seeds 1 --costs {COSTS} --map {REPORT}/figures/overlays.svg");
        self.compare(&example, "locality", &map)
    }

    fn compare(&mut self, program: &Path, name: &str, options: &str) -> Result<(), String> {
        let (file, mut command) = (format!("{REPORT}/experiments/{name}.toml"), Command::new(program));
        command.args(["compare", &file, "--jobs", &self.jobs.to_string()]).args(options.split(' '));
        let status = command.current_dir(self.root).stdout(Stdio::null()).status();
        let status = status.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
        (self.done)();
        status.success().then_some(()).ok_or_else(|| format!("`chaos compare {file}` failed ({status})"))
    }

    fn timeline(&mut self) -> Result<(), String> {
        let file = self.root.join(REPORT).join("experiments/failover.toml");
        let rows = timeline::measure(&file, self.costs_us()?.into(), EXPERIMENT_SEEDS, self.jobs, self.done)?;
        self.store("timeline", &json_lines(&rows)?)
    }

    fn comparison(&mut self) -> Result<(), String> {
        let (large, small): (Vec<_>, Vec<_>) =
            compare::tabulated_settings().into_iter().partition(|setting| setting.nodes > 5);
        let mut rows = Vec::new();
        // Larger clusters get fewer seeds: they appear only in the count of frames, which varies little.
        for (settings, seeds) in [(small, COMPARISON_SEEDS), (large, LARGE_RUN_SEEDS)] {
            rows.extend(compare::estimate(
                &settings,
                Some(self.costs_us()?.into()),
                seeds,
                self.jobs,
                self.done,
            )?);
        }
        self.store("comparison", &json_lines(&rows)?)
    }

    fn restore(&mut self) -> Result<(), String> {
        let row = compare::restore::measure(self.costs_us()?.into(), RESTORE_SEEDS, self.done)?;
        self.store("restore", &json_lines(&[row])?)
    }

    fn deployments(&mut self) -> Result<(), String> {
        let scaled = |name| {
            let model = self.deployment(name)?;
            model.with_clients(model.size().min(EXAMPLE_CLIENTS_MAX))
        };
        let request = ComparisonOptions {
            deployments: EXAMPLES.into_iter().map(scaled).collect::<Result<_, _>>()?,
            seeds: Some(LARGE_RUN_SEEDS),
            costs_us: Some(self.costs_us()?.into()),
            jobs: self.jobs,
            ..ComparisonOptions::default()
        };
        let comparison = request.run(&mut |_, _| (self.done)())?;
        self.store("deployments", &comparison.to_json()?)
    }

    fn campus(&mut self) -> Result<(), String> {
        let (campus, costs) = (self.deployment("campus")?, self.secured_costs()?);
        let rows = campus::measure(&campus, costs, CAMPUS_SEEDS, self.jobs, self.done)?;
        self.store("campus", &json_lines(&rows)?)
    }

    fn pages(&self) -> Result<(), String> {
        let (files, refuted) = render(self.root)?;
        files.iter().try_for_each(|(path, text)| write(path, text))?;
        match refuted.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "the data does not support these claims; revise the report:\n{}",
                refuted.join("\n")
            )),
        }
    }

    fn real_nodes(&self) -> Result<pairs::CalibrationResults, String> {
        read_json::<pairs::CalibrationResults>(&data::path(self.root, "real-nodes"))?.validated()
    }

    fn costs_us(&self) -> Result<PerCpuOperation, String> {
        Ok(read_costs(&self.root.join(COSTS))?.cpu_us)
    }

    fn secured_costs(&self) -> Result<(PerCpuOperation, SecurityCosts), String> {
        Ok((self.costs_us()?, security::costs(&self.real_nodes()?.security)?))
    }

    fn deployment(&self, name: &str) -> Result<Deployment, String> {
        Deployment::read(&self.root.join(DEPLOYMENTS).join(format!("{name}.toml")))
    }

    fn store(&self, name: &str, json: &str) -> Result<(), String> {
        write(&data::path(self.root, name), json)
    }
}
