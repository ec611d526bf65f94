//! Scenarios as short TOML files. `docs/reference/scenario-files.md` describes the format.
//!
//! A file defines one scenario for each seed: the seed drives the simulator, and selects the fault times
//! that the file gives as ranges. [`to_toml`] writes a scenario so that it loads back unchanged.
//!
//! # Example
//!
//! ```
//! use chaos_scenarios::generate::scenario_file::ScenarioFile;
//! use chaos_scenarios::check::trial::{self, TrialOutcome};
//!
//! let text = r#"
//!     client = [{ name = "sensor", publish = "plant/a" }, { name = "display", subscribe = "plant/#" }]
//!     fault = [{ kind = "power-loss", at = "2s..5s", for = "1.5s" }]
//! "#;
//! let family = ScenarioFile::parse("plant.toml".as_ref(), text)?.into_family();
//! assert_eq!(trial::run(family, 7).ending(), TrialOutcome::Holds);
//! # Ok::<(), String>(())
//! ```

mod archive;
mod clients;
mod diagnostic;
mod document;
mod faults;
mod fields;
mod group;
mod limits;
mod load;
mod numbers;
mod steps;
#[cfg(test)]
mod tests;
mod topology;
mod values;

pub(crate) use faults::{broker_options, kinds as fault_kinds, parameters as fault_parameters};
#[doc(inline)]
pub(crate) use numbers::parse_size;
pub use quorate_common::escape::shell_argument;

use crate::generate::families::{ScenarioFamily, ScenarioTemplate as _};
use crate::generate::seeded_bugs::SeededBug;
use broker_core::Durability;
use chaos_checkers::architectures;
use diagnostic::{Diagnostic, excerpt};
use document::ScenarioDocument;
use fields::TableVisitor;
use limits::FILE_BYTES_MAX;
use quorate_common::text_file;
use sim::scenario::{FaultKind, Scenario};
use std::path::Path;
use toml::de::DeTable;

/// The most warnings that are reported for one file.
const WARNINGS_MAX: usize = 10;

/// A validated scenario file.
#[derive(Clone, Debug)]
pub struct ScenarioFile {
    /// The path, quoted for a shell. Reports use it as the scenario's name in replay commands.
    argument: String,
    document: ScenarioDocument,
    warnings: Vec<String>,
}

impl ScenarioFile {
    /// Reads and validates a file.
    ///
    /// # Errors
    /// If the file is unreadable, invalid or exceeds a limit. The message names the line and column.
    pub fn load(path: &Path) -> Result<Self, String> {
        let bytes = text_file::read_prefix(path, FILE_BYTES_MAX + 1)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        check_size(path, bytes.len())?;
        match std::str::from_utf8(&bytes) {
            Ok(text) => ScenarioFile::parse(path, text),
            Err(error) => {
                let error = Diagnostic::new(error.valid_up_to(), "invalid UTF-8; save the file as UTF-8");
                Err(error.render(&path.display().to_string(), &String::from_utf8_lossy(&bytes)))
            }
        }
    }

    /// Validates `text` as the contents of the file at `path`.
    ///
    /// # Errors
    /// As [`ScenarioFile::load`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, String> {
        check_size(path, text.len())?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let file = path.display().to_string();
        let table = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            Diagnostic::new(offset, format!("invalid TOML: {}", error.message())).render(&file, text)
        })?;
        let name =
            path.file_stem().map_or_else(|| "scenario".to_owned(), |stem| excerpt(&stem.to_string_lossy()));
        let mut document = ScenarioDocument::new(Scenario::single_node(&name, 0), SeededBug::None);
        let mut fields = TableVisitor::reader(table.get_ref(), 0);
        document.visit(&mut fields);
        fields.ensure(!table.get_ref().is_empty(), "client", || {
            "the file is empty; add a [[client]]".to_owned()
        });
        let warnings = fields.finish().map_err(|error| error.render(&file, text))?;
        let warnings =
            warnings.iter().take(WARNINGS_MAX).map(|warning| warning.render(&file, text)).collect();
        Ok(ScenarioFile { argument: shell_argument(path), document, warnings })
    }

    /// Wraps a scenario that was loaded from a file of another format.
    pub(crate) fn from_scenario(path: &Path, scenario: Scenario, seeded_bug: SeededBug) -> Self {
        let document = ScenarioDocument::new(scenario, seeded_bug);
        ScenarioFile { argument: shell_argument(path), document, warnings: Vec::new() }
    }

    /// The file's own seed, which is 0 unless the file sets `seed`.
    pub fn seed(&self) -> u64 {
        self.document.scenario.seed
    }

    /// The seeded bug that the file enables.
    pub fn seeded_bug(&self) -> SeededBug {
        self.document.seeded_bug
    }

    /// The scenario for `seed`.
    pub(crate) fn scenario(&self, seed: u64) -> Scenario {
        self.document.scenario(seed)
    }

    /// Messages about valid settings that are probably unintended, such as a fault that never begins.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Converts the file into a family for campaigns. The family is never freed.
    ///
    /// All invariants apply, except those that the architecture cannot keep. Invariants about
    /// acknowledged data may stay undecided if the file configures a way to lose such data.
    pub fn into_family(self) -> &'static ScenarioFamily {
        let ScenarioDocument { scenario, seeded_bug, .. } = &self.document;
        let registered = scenario.extension().and_then(|extension| architectures::find(extension.name()));
        let shortcomings =
            registered.unwrap_or_else(|| topology::named_architecture(scenario.architecture)).shortcomings;
        let (may_lose_data, seeded_bug) = (may_lose_data(scenario), *seeded_bug);
        let template = Box::leak(Box::new(self.document));
        Box::leak(Box::new(ScenarioFamily::from_template(
            self.argument.leak(),
            template,
            seeded_bug,
            shortcomings,
            may_lose_data,
        )))
    }
}

/// Writes a scenario as a scenario file, without the values that equal their defaults.
///
/// # Errors
/// If the text would not load back as the same scenario, for example because it exceeds a limit.
pub(crate) fn to_toml(scenario: &Scenario, seeded_bug: SeededBug) -> Result<String, String> {
    let mut fields = TableVisitor::writer();
    ScenarioDocument::new(scenario.clone(), seeded_bug).visit(&mut fields);
    let text = fields.text();
    let loaded = ScenarioFile::parse(Path::new("run.toml"), &text)?.scenario(scenario.seed);
    // `Scenario` does not implement `PartialEq`.
    if format!("{loaded:?}") != format!("{scenario:?}") {
        return Err("the scenario does not load back unchanged from TOML".to_owned());
    }
    Ok(text)
}

fn check_size(path: &Path, bytes: usize) -> Result<(), String> {
    if bytes as u64 <= FILE_BYTES_MAX {
        return Ok(());
    }
    let limit_mib = FILE_BYTES_MAX >> 20;
    Err(format!("{} is larger than {limit_mib} MiB; replace steps by `publish` and `every`", path.display()))
}

/// Whether asynchronous writes, or a damaged disk that nobody replaces, can lose acknowledged data.
fn may_lose_data(scenario: &Scenario) -> bool {
    let is_async = scenario.topology.nodes.iter().any(|node| node.durability == Durability::Async);
    let mut kinds = scenario.faults.iter().map(|fault| &fault.kind);
    is_async
        || kinds.any(
            |kind| matches!(kind, FaultKind::BitRot { node, .. } if !faults::is_removed(scenario, *node)),
        )
}
