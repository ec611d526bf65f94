//! One combination of values: a validated file, from which each seed builds an experiment.

use super::axis::label;
use super::results::PointParameters;
use super::settings::{self, Settings};
use super::{keys, scenario};
use crate::generate::scenario_file::ScenarioFile;
use crate::generate::seeded_bugs::SeededBug;
use crate::study::deployment::geography::{self, SiteTopology};
use crate::study::deployment::{self, Deployment, DeploymentCase};
use crate::study::experiment::{ComparedArchitecture, CpuCosts, Experiment, Metric, RunSample, SiteTraffic};
use sim::scenario::Architecture;
use std::ops::Range;
use std::path::Path;
use toml::{Table, Value};

/// Top-level keys that are no parameters: descriptions, scripts, and keys that a sweep does not use.
const UNLISTED: [&str; 9] = ["about", "name", "targets", "seed", "step", "acl", "apart_ms", "sites", "links"];
const LOSS_METRICS: [Metric; 6] = [
    Metric::OutageMs,
    Metric::OngoingOutageMs,
    Metric::LostPercent,
    Metric::LostQos0Percent,
    Metric::UndeliveredPercent,
    Metric::UndeliveredQos0Percent,
];

enum SweepInput {
    Site(Box<Deployment>, SiteTopology),
    /// The file, and its [clients without nodes](scenario::unplaced_clients).
    Scenario(Box<ScenarioFile>, Vec<Range<usize>>),
}

/// A file with one value for each varied key.
pub(crate) struct SweepPoint {
    /// The file and the varied values, for messages.
    pub(crate) name: String,
    pub(super) parameters: PointParameters,
    pub(super) settings: Settings,
    pub(super) warnings: Vec<String>,
    model: SweepInput,
    costs: CpuCosts,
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
        mut file: Table,
        values: &[(&str, &Value)],
        costs: CpuCosts,
    ) -> Result<Self, String> {
        let mut name = path.display().to_string();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut parameters = vec![("file".to_owned(), stem.into_owned())];
        for (key, value) in values {
            name += &format!(", {key}={}", label(value));
            parameters.push(((*key).to_owned(), label(value)));
        }
        let (model, settings) = parse(path, &mut file, values).map_err(|error| format!("{name}: {error}"))?;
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
        let mut point = SweepPoint { name, parameters, settings, warnings, model, costs, measures_loss };
        point.jobs_that_fit(1)?;
        for (key, value) in point.all_parameters(&file) {
            if point.parameters.iter().all(|(known, _)| *known != key) {
                point.parameters.push((key, value));
            }
        }
        Ok(point)
    }

    pub(crate) fn experiment(&self, seed: u64) -> Experiment {
        let mut experiment = match &self.model {
            SweepInput::Site(site, geography) => self.case(site, geography).experiment(seed),
            SweepInput::Scenario(file, unplaced) => {
                scenario::build(file.scenario(seed), unplaced, self.delay_ms(), self.costs)
            }
        };
        self.settings.apply(&mut experiment);
        experiment
    }

    /// Measures one seed with `run`, and keeps the metrics that are defined for this file.
    pub(crate) fn measure(
        &self,
        seed: u64,
        run: impl FnOnce(&Experiment) -> Result<(RunSample, SiteTraffic), String>,
    ) -> Result<(RunSample, SiteTraffic), String> {
        let (mut sample, traffic) = run(&self.experiment(seed))?;
        sample.retain(|metric, _| self.measures_loss || !LOSS_METRICS.contains(metric));
        Ok((sample, traffic))
    }

    pub(crate) fn simulate(&self, seed: u64) -> Result<(RunSample, SiteTraffic), String> {
        self.measure(seed, |experiment| Ok(deployment::sample(experiment, &experiment.run()?)))
    }

    /// Limits `jobs` to the number of runs that fit in memory together.
    pub(crate) fn jobs_that_fit(&self, jobs: usize) -> Result<usize, String> {
        // The parser of scenario files limits their size.
        let SweepInput::Site(site, geography) = &self.model else { return Ok(jobs) };
        let mut named = Deployment::clone(site);
        named.name.clone_from(&self.name);
        deployment::jobs_that_fit(&[self.case(&named, geography)], jobs)
    }

    /// The CSV file that has the links between the sites.
    pub(super) fn link_file(&self) -> Option<&Path> {
        if let SweepInput::Site(_, geography) = &self.model { geography.link_file.as_deref() } else { None }
    }

    fn case<'a>(&self, site: &'a Deployment, geography: &'a SiteTopology) -> DeploymentCase<'a> {
        let mut case = DeploymentCase::new(site, self.settings.variant, self.costs).with_geography(geography);
        self.settings.set_shape(&mut case.layout.architecture);
        case
    }

    fn delay_ms(&self) -> u64 {
        match &self.model {
            SweepInput::Site(site, geography) if !geography.is_named() => site.site_latency_ms,
            _ => self.settings.delay_ms.unwrap_or(0),
        }
    }

    /// The settings that are in effect, followed by the other keys of `file`.
    fn all_parameters(&self, file: &Table) -> PointParameters {
        let (scenario, mut all) = (self.experiment(0).scenario, PointParameters::new());
        let mut add = |key: &str, value: String| all.push((key.to_owned(), value));
        let machines = if scenario.nodes_have_links() { scenario.topology.nodes.len() } else { 1 };
        add("architecture", self.settings.variant.name().to_owned());
        add("machines", machines.to_string());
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
        if let SweepInput::Site(site, geography) = &self.model {
            if geography.is_named() {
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

fn parse(path: &Path, file: &mut Table, values: &[(&str, &Value)]) -> Result<(SweepInput, Settings), String> {
    let (is_site, mut clients) = (is_site(file), None);
    for &(key, value) in values {
        match key.split('.').next().unwrap_or_default() {
            "seed" => return Err("select the seeds with --seed and --seeds".to_owned()),
            "targets" => return Err("only the verdict of --deployment uses [targets]".to_owned()),
            "clients" if !is_site => return Err("in a scenario file, vary client.NAME.count".to_owned()),
            _ if key == "clients" => {
                let count = value.as_integer().filter(|count| *count > 0);
                clients = Some(count.ok_or("`clients` must be a positive number")?.unsigned_abs());
            }
            _ => keys::set(file, key, value)?,
        }
    }
    let settings = Settings::take(file)?;
    if settings.delay_ms.is_some() && values.iter().any(|(key, _)| *key == "apart_ms") {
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
    let mut file = file.clone();
    file.entry("about").or_insert_with(|| "".into());
    let scale =
        |site: Deployment| clients.map_or_else(|| Ok(site.clone()), |clients| site.with_clients(clients));
    let (site, geography) =
        SiteTopology::parse(file, path.parent().unwrap_or(path), settings.delay_ms, scale)?;
    if settings.variant == ComparedArchitecture::BRIDGED {
        if !site.can_be_bridged() {
            return Err("`bridged` needs 2 to 33 sites; change nodes".to_owned());
        }
        if let Some(name) = geography.site_without_nodes() {
            return Err(format!("`bridged` has a cluster at each site, and {name:?} has `nodes = 0`"));
        }
    }
    Ok(SweepInput::Site(Box::new(site), geography))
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
    let unplaced = || scenario::unplaced_clients(&file);
    let file = ScenarioFile::parse(Path::new("compare"), &file.to_string())
        .map_err(|error| without_position(&error))?;
    if file.seeded_bug() != SeededBug::None {
        return Err("an experiment measures the unchanged broker; remove `seeded_bug`".to_owned());
    }
    if file.scenario(0).clients.is_empty() {
        return Err("there is nothing to measure; add a [[client]]".to_owned());
    }
    Ok(SweepInput::Scenario(Box::new(file), unplaced()))
}

/// Removes the line numbers from a diagnostic, because they refer to the edited copy of the file.
fn without_position(diagnostic: &str) -> String {
    let message = diagnostic.split_once(": ").map_or(diagnostic, |(_, message)| message);
    let Some((message, quote)) = message.rsplit_once('\n') else { return message.to_owned() };
    format!("{message} (at `{}`)", quote.split_once("| ").map_or(quote, |(_, line)| line))
}
