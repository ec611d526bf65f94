//! Prints the results of `chaos run` and `chaos merge`, and writes the requested report files.

use super::print::{print, store};
use crate::check::pairs;
use crate::run::campaign::Summary;
use crate::run::campaign::result_file::ResultFile;
use crate::run::report::{self, RunOrigin};
use clap::Args;

#[derive(Args)]
pub(crate) struct OutputArgs {
    /// Also write the summary, with all findings, to FILE
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<String>,
    /// Also write the summary to FILE as Markdown
    #[arg(long, value_name = "FILE")]
    pub(crate) markdown: Option<String>,
    /// Also write the summary to FILE as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<String>,
    /// Print the tables of coverage points, faults and latency bounds even for a single scenario
    #[arg(long)]
    verbose: bool,
    /// Also print the coverage of faults and packet types, and each invariant's judged cases
    #[arg(long)]
    coverage: bool,
    /// Also print how often each feature took effect together with each other feature and class of fault
    #[arg(long)]
    pairs: bool,
}

impl OutputArgs {
    /// Whether an option is set that applies only to campaigns.
    pub(crate) fn needs_campaign(&self) -> bool {
        self.junit.is_some() || self.verbose || self.coverage || self.pairs
    }

    /// Writes the requested report files and prints the summary. Returns the exit status.
    pub(crate) fn report(&self, origin: &RunOrigin, summary: &Summary, last: &str) -> Result<u8, String> {
        let (engine, unchecked) = (origin.engine, summary.unchecked().filter(|_| origin.is_complete));
        let notes: String = origin.notes.iter().map(|note| format!("{note}\n")).collect();
        store(self.markdown.as_deref(), || {
            let failure = unchecked.as_ref().map(|reason| format!("error: {reason}\n"));
            Ok(report::markdown(engine, summary, &(failure.unwrap_or_default() + &notes)))
        })?;
        store(self.json.as_deref(), || {
            ResultFile::render(
                summary,
                unchecked.as_deref(),
                origin.provenance.as_ref().expect("--json records it"),
            )
            .map_err(|error| error.to_string())
        })?;
        store(self.junit.as_deref(), || {
            report::junit(engine, summary, unchecked.clone(), &notes).map_err(|error| error.to_string())
        })?;
        let covered = if self.coverage { report::coverage(&summary.coverage) } else { String::new() };
        let pairs = if self.pairs { pairs::matrix(&summary.coverage) } else { String::new() };
        // A single scenario reaches few of the coverage points, so their table would be mostly zeros.
        let is_brief = summary.families.len() == 1 && !self.verbose && !self.coverage;
        let tables = match is_brief {
            true => report::brief(engine, summary, &origin.bug_option),
            false => report::full(engine, summary, &origin.bug_option, self.pairs),
        };
        print(&format!("{tables}{covered}{pairs}{notes}{last}\n"))?;
        unchecked.map_or(Ok(super::status(summary.ending())), Err)
    }
}
