//! One combination of values: a validated file, from which each seed builds an experiment.

use super::axis::label;
use super::results::PointParameters;
use super::settings::{self, Settings};
use super::{keys, scenario};
use crate::generate::scenario_file::ScenarioFile;
use crate::generate::seeded_bugs::SeededBug;
use crate::study::deployment::geography::{self, LinkDefaults, SiteTopology};
use crate::study::deployment::{Deployment, SiteModel, limit_bytes};
use crate::study::experiment::{
    Breakdown, ComparedArchitecture, CpuCosts, Experiment, IndexedHistory, Metric, RunMetrics,
};
use sim::scenario::Architecture;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::{Table, Value};

/// Top-level keys that are no parameters: descriptions, scripts, and keys that a sweep does not use.
const UNLISTED: [&str; 9] = ["about", "name", "targets", "seed", "step", "acl", "apart_ms", "sites", "links"];
const LOSS_METRICS: [Metric; 8] = [
    Metric::LostS,
    Metric::UnacceptedS,
    Metric::OutageMs,
    Metric::OngoingOutageMs,
    Metric::LostPercent,
    Metric::LostQos0Percent,
    Metric::UndeliveredPercent,
    Metric::UndeliveredQos0Percent,
];

#[derive(Clone)]
enum SweepInput {
    Site(Box<SiteModel>),
    Scenario(Arc<ScenarioFile>, Vec<scenario::ClientTable>),
}

/// A file with one value for each varied key.
#[derive(Clone)]
pub(crate) struct SweepPoint {
    /// The file and the varied values, for messages.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The file without `values`.
    file: Arc<Table>,
    pub(crate) values: Vec<(String, Value)>,
    pub(super) parameters: PointParameters,
    pub(super) settings: Settings,
    pub(super) warnings: Vec<String>,
    model: SweepInput,
    pub(crate) costs: CpuCosts,
    measures_loss: bool,
}

/// Whether `file` is a site file, as opposed to a scenario file.
pub(super) fn is_site(file: &Table) -> bool {
    !file.contains_key("client") && (file.contains_key("clients") || file.contains_key("seconds"))
}

impl SweepPoint {
    /// Applies `values` to `file`, which was read from `path`, and validates the result.
    pub(super) fn new(
        path: &Path,
        original: Arc<Table>,
        values: Vec<(String, Value)>,
        costs: CpuCosts,
    ) -> Result<Self, String> {
        let (mut name, mut file) = (path.display().to_string(), Table::clone(&original));
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut parameters = vec![("file".to_owned(), stem.into_owned())];
        for (key, value) in &values {
            name += &format!(", {key}={}", label(value));
            parameters.push((key.clone(), label(value)));
        }
        let (model, settings) =
            parse(path, &mut file, &values).map_err(|error| format!("{name}: {error}"))?;
        let (mut warnings, mut measures_loss) = (Vec::new(), true);
        if let SweepInput::Scenario(file, _) = &model {
            warnings.extend(file.warnings().iter().map(|warning| without_position(warning)));
            if let Some(why) = scenario::why_loss_is_undefined(&file.scenario(0)) {
                warnings.push(format!("loss is not measured, because {why}"));
                measures_loss = false;
            }
        }
        let warnings = warnings.iter().map(|warning| format!("{}: {warning}", path.display())).collect();
        let costs = scenario::costs_for(&file, costs);
        let mut point = SweepPoint {
            name,
            path: path.to_owned(),
            file: original,
            values,
            parameters,
            settings,
            warnings,
            model,
            costs,
            measures_loss,
        };
        point.jobs_that_fit(1)?;
        for (key, value) in point.all_parameters(&file) {
            if point.parameters.iter().all(|(known, _)| *known != key) {
                point.parameters.push((key, value));
            }
        }
        Ok(point)
    }

    /// This point with further `values`, which replace those of the same keys.
    pub(crate) fn with(&self, values: &[(String, Value)]) -> Result<Self, String> {
        let kept = self.values.iter().filter(|(key, _)| values.iter().all(|(other, _)| other != key));
        SweepPoint::new(&self.path, self.file.clone(), kept.chain(values).cloned().collect(), self.costs)
    }

    /// `None` for a scenario file.
    pub(crate) fn site(&self) -> Option<&SiteModel> {
        if let SweepInput::Site(site) = &self.model { Some(site) } else { None }
    }

    pub(crate) fn site_mut(&mut self) -> Option<&mut SiteModel> {
        if let SweepInput::Site(site) = &mut self.model { Some(site) } else { None }
    }

    /// The value of a parameter.
    pub(crate) fn parameter(&self, key: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    pub(crate) fn experiment(&self, seed: u64) -> Experiment {
        let mut experiment = match &self.model {
            SweepInput::Site(site) => site.experiment(self.costs, seed),
            SweepInput::Scenario(file, tables) => scenario::build(
                file.scenario(seed),
                tables,
                (self.delay_ms(), self.settings.loss_percent),
                self.costs,
            ),
        };
        self.settings.apply(&mut experiment);
        experiment
    }

    /// Measures one seed with `run`, and keeps the metrics that are defined for this file.
    pub(crate) fn measure(
        &self,
        seed: u64,
        breakdowns: &[Breakdown],
        run: impl FnOnce(&Experiment) -> Result<IndexedHistory, String>,
    ) -> Result<RunMetrics, String> {
        let experiment = self.experiment(seed);
        let mut metrics = run(&experiment)?.metrics(&experiment, breakdowns);
        metrics
            .samples()
            .for_each(|it| it.retain(|metric, _| self.measures_loss || !LOSS_METRICS.contains(metric)));
        Ok(metrics)
    }

    /// Limits `jobs` to the number of runs that fit in memory together.
    pub(crate) fn jobs_that_fit(&self, jobs: usize) -> Result<usize, String> {
        let limit = limit_bytes();
        Ok(jobs.min((limit / self.run_bytes(limit)?) as usize))
    }

    /// An estimate of the memory that a run needs, or an error if it exceeds `limit`.
    pub(crate) fn run_bytes(&self, limit: f64) -> Result<f64, String> {
        // The parser of scenario files limits their size.
        let Some(site) = self.site() else { return Ok(1.0) };
        let replicas = match site.variant.architecture().kind {
            Architecture::Ownership { replicas, .. } => Some(self.settings.replicas.unwrap_or(replicas)),
            _ => None,
        };
        site.run_bytes(replicas, limit).map_err(|error| format!("{}: {error}", self.name))
    }

    fn delay_ms(&self) -> u64 {
        let uniform = self.site().filter(|site| !site.topology.is_named());
        uniform.map_or(self.settings.delay_ms.unwrap_or(0), |site| site.topology.link(0, 1).delay_ms)
    }

    /// The settings that are in effect, followed by the other keys of `file`.
    fn all_parameters(&self, file: &Table) -> PointParameters {
        let (scenario, mut all) = (self.experiment(0).scenario, PointParameters::new());
        let mut add = |key: &str, value: String| all.push((key.to_owned(), value));
        add("architecture", self.settings.variant.name().to_owned());
        add("delay", format!("{}ms", self.delay_ms()));
        add("loss", self.settings.loss_percent.to_string());
        if let Architecture::Ownership { shards, replicas } = scenario.architecture {
            add("replicas", replicas.to_string());
            add("shards", shards.to_string());
        }
        if let Some(ms) = self.settings.election_timeout_ms {
            add("election_timeout", format!("{ms}ms"));
        }
        for (name, value) in &self.settings.parameters {
            add(&format!("parameters.{name}"), value.to_string());
        }
        if let Some(SiteModel { deployment: site, topology, .. }) = self.site() {
            if topology.is_named() {
                add("sites", site.nodes.to_string());
            }
            for group in &site.clients {
                add(&format!("clients.{}.count", group.name), group.count.to_string());
            }
        }
        for (key, value) in file.iter().filter(|(key, _)| !UNLISTED.contains(&key.as_str())) {
            keys::flatten(key, value, &mut all);
        }
        all
    }
}

fn parse(
    path: &Path,
    file: &mut Table,
    values: &[(String, Value)],
) -> Result<(SweepInput, Settings), String> {
    let (is_site, mut clients) = (is_site(file), None);
    for (key, value) in values {
        match key.split('.').next().unwrap_or_default() {
            "seed" => return Err("select the seeds with --seed and --seeds".to_owned()),
            "clients" if !is_site => return Err("in a scenario file, vary client.NAME.count".to_owned()),
            _ if key == "clients" => {
                let count = value.as_integer().filter(|count| *count > 0);
                clients = Some(count.ok_or("`clients` must be a positive number")?.unsigned_abs());
            }
            _ => keys::set(file, key, value)?,
        }
    }
    let settings = Settings::take(file)?;
    if settings.delay_ms.is_some() && values.iter().any(|(key, _)| key == "apart_ms") {
        return Err("`delay` replaces `apart_ms`; vary `delay`".to_owned());
    }
    let model =
        if is_site { parse_site(path, file, &settings, clients) } else { parse_scenario(file, &settings) };
    let explain = |error: String| match error.starts_with("unknown field") || error.starts_with("unknown key")
    {
        true => format!(
            "{error}\nAn experiment also has the keys {}. A site file also has {}, and its groups {}",
            settings::KEYS.join(", "),
            geography::KEYS.join(", "),
            geography::GROUP_KEYS.join(", ")
        ),
        false => error,
    };
    Ok((model.map_err(explain)?, settings))
}

fn parse_site(
    path: &Path,
    file: &Table,
    settings: &Settings,
    clients: Option<u64>,
) -> Result<SweepInput, String> {
    let scale =
        |site: Deployment| clients.map_or_else(|| Ok(site.clone()), |clients| site.with_clients(clients));
    let Settings { variant, delay_ms, loss_percent, .. } = *settings;
    let (defaults, is_bridged) =
        (LinkDefaults { delay_ms, loss_percent }, variant == ComparedArchitecture::BRIDGED);
    let (deployment, topology) =
        SiteTopology::parse(file.clone(), path.parent().unwrap_or(path), defaults, is_bridged, scale)?;
    Ok(SweepInput::Site(Box::new(SiteModel { deployment, topology, variant, aims_at_subscriber: false })))
}

fn parse_scenario(file: &Table, settings: &Settings) -> Result<SweepInput, String> {
    if settings.variant == ComparedArchitecture::BRIDGED {
        return Err("`bridged` needs a site file".to_owned());
    }
    // The defaults of clients, and the validity of faults, depend on these keys.
    let mut file = file.clone();
    file.insert("architecture".to_owned(), settings.variant.name().into());
    file.extend(settings.shards.map(|shards| ("shards".to_owned(), Value::Integer(shards.into()))));
    file.extend(settings.replicas.map(|replicas| ("replicas".to_owned(), Value::Integer(replicas.into()))));
    let tables = || scenario::client_tables(&file);
    let file = ScenarioFile::parse(Path::new("compare"), &file.to_string())
        .map_err(|error| without_position(&error))?;
    if file.seeded_bug() != SeededBug::None {
        return Err("an experiment measures the unchanged broker; remove `seeded_bug`".to_owned());
    }
    if file.scenario(0).clients.is_empty() {
        return Err("there is nothing to measure; add a [[client]]".to_owned());
    }
    Ok(SweepInput::Scenario(Arc::new(file), tables()))
}

/// Removes the line numbers from a diagnostic, because they refer to the edited copy of the file.
fn without_position(diagnostic: &str) -> String {
    let message = diagnostic.split_once(": ").map_or(diagnostic, |(_, message)| message);
    let Some((message, quote)) = message.rsplit_once('\n') else { return message.to_owned() };
    format!("{message} (at `{}`)", quote.split_once("| ").map_or(quote, |(_, line)| line))
}
