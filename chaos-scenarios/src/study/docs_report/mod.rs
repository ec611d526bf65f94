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
mod restore;
mod runs;
mod security;
mod validation;

pub use pages::render;

use crate::study::experiment::{CpuCosts, json_lines, read_costs};
use crate::study::sweep::{Axis, SweepPlan, SweepPoint};
use data::{EXPERIMENTS, REPORT, read_json, write};
use sim::measure::{PerCpuOperation, SecurityCosts};
use std::path::Path;
use std::process::{Command, Stdio};

const COSTS: &str = "chaos-scenarios/cpu-costs.json";
const CAMPUS: &str = "chaos-scenarios/deployments/campus.toml";
/// About a third of these seeds restore the surviving disk.
const RESTORE_SEEDS: u64 = 30;
/// A run with thousands of clients already averages over shard placements, so it needs few seeds.
const LARGE_RUN_SEEDS: u64 = 3;
const CAMPUS_SEEDS: u64 = 2;

/// A step of the study. It reads the files of earlier steps.
#[derive(Debug)]
pub struct StudyStep {
    /// The name for `--only`.
    pub name: &'static str,
    run: fn(&mut StudyRunner<'_>) -> Result<(), String>,
}

impl StudyStep {
    /// All parts, in order.
    pub(crate) const ALL: [StudyStep; 9] = [
        StudyStep { name: "calibration", run: |study| study.calibration() },
        StudyStep { name: "capacity", run: |study| study.capacity() },
        StudyStep { name: "balance", run: |study| study.balance() },
        StudyStep { name: "security", run: |study| study.security() },
        StudyStep { name: "lab", run: |study| study.lab() },
        StudyStep { name: "experiments", run: |study| study.experiments() },
        StudyStep { name: "restore", run: |study| study.restore() },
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
        for (name, seeds) in EXPERIMENTS {
            let (program, options) = match name {
                "locality" => (&example, format!("--costs {COSTS}")),
                "failover" => (&chaos, format!("--by second --costs {COSTS}")),
                // The capacity assumes the disk of the real nodes, as in the part `capacity`.
                "scaling" => (&chaos, format!("--capacity --costs {REPORT}/costs.json")),
                _ => (&chaos, format!("--costs {COSTS}")),
            };
            self.compare(program, name, &format!("{options} --seeds {seeds} --csv {REPORT}/{name}.csv"))?;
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

    fn restore(&mut self) -> Result<(), String> {
        let point = self.point(
            &format!("{REPORT}/experiments/two-nodes-lost.toml"),
            &["architecture=ownership", "nodes=3"],
        )?;
        let row = restore::measure(&point, RESTORE_SEEDS, self.done)?;
        self.store("restore", &json_lines(&[row])?)
    }

    fn campus(&mut self) -> Result<(), String> {
        let (campus, security) = (self.point(CAMPUS, &[])?, self.secured_costs()?.1);
        let rows = campus::measure(&campus, security, CAMPUS_SEEDS, self.jobs, self.done)?;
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

    /// The site in `file`, with the fitted costs and one value for each of its varied keys.
    fn point(&self, file: &str, values: &[&str]) -> Result<SweepPoint, String> {
        let axes = values.iter().copied().map(Axis::parse).collect::<Result<Vec<_>, _>>()?;
        Ok(SweepPlan::read(&[self.root.join(file)], &axes, self.costs_us()?.into())?.points.swap_remove(0))
    }

    fn store(&self, name: &str, json: &str) -> Result<(), String> {
        write(&data::path(self.root, name), json)
    }
}
