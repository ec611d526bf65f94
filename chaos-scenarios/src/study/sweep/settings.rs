//! The keys that an experiment adds to both site files and scenario files.

use super::axis::label;
use crate::study::experiment::{ComparedArchitecture, Experiment};
use broker_core::SHARDS_MAX;
use broker_core::extension::{self, Extension};
use broker_core::internal::raft::TICK;
use quorate_common::duration::{MILLISECOND, parse_exact};
use sim::scenario::Architecture;
use std::ops::RangeInclusive;
use toml::{Table, Value};

pub(super) const KEYS: [&str; 7] =
    ["architecture", "replicas", "shards", "delay", "loss", "election_timeout", "parameters"];

const TICK_MS: u64 = TICK.as_millis() as u64;
/// It must exceed the heartbeat interval, and the first election must end before the clients start.
const ELECTION_TIMEOUT_MS: RangeInclusive<u64> = 300..=5_000;

/// The values of [`KEYS`]. Those that the architecture does not have are `None`.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) variant: ComparedArchitecture,
    pub(super) replicas: Option<u8>,
    pub(super) shards: Option<u16>,
    pub(super) delay_ms: Option<u64>,
    pub(super) loss_percent: f64,
    pub(super) election_timeout_ms: Option<u64>,
    /// The value of each parameter of the architecture's router.
    pub(super) parameters: Vec<(&'static str, i64)>,
}

impl Settings {
    /// Validates the keys, and removes them from `file`.
    pub(super) fn take(file: &mut Table) -> Result<Self, String> {
        let is_single = match file.get("nodes") {
            Some(Value::Array(nodes)) => nodes.len() == 1,
            Some(count) => count.as_integer() == Some(1),
            None => !file.contains_key("sites") && !file.contains_key("links"),
        };
        let name = file.remove("architecture").as_ref().map(label);
        let name = name.as_deref().unwrap_or(match file.get("clusters").map(label) {
            Some(clusters) if clusters.contains('/') => "bridged",
            Some(clusters) if !clusters.contains(['+', ':']) => "centralized",
            None if is_single => "centralized",
            _ => "ownership",
        });
        let variant = ComparedArchitecture::named(name).map_err(|error| {
            format!(
                "{error}; use one of: {}",
                ComparedArchitecture::all().map(ComparedArchitecture::name).collect::<Vec<_>>().join(", ")
            )
        })?;
        let election_timeout_ms = take_millis(file, "election_timeout", &ELECTION_TIMEOUT_MS)?;
        if election_timeout_ms.is_some_and(|ms| !ms.is_multiple_of(TICK_MS)) {
            return Err(format!("`election_timeout` must be a multiple of {TICK_MS}ms"));
        }
        Ok(Settings {
            variant,
            replicas: take_number(file, "replicas", &(1..=32))?.filter(|_| has_key(variant, "replicas")),
            shards: take_number(file, "shards", &(1..=SHARDS_MAX.into()))?
                .filter(|_| has_key(variant, "shards")),
            delay_ms: take_millis(file, "delay", &(0..=10_000))?,
            loss_percent: take_loss(file)?,
            election_timeout_ms: election_timeout_ms.filter(|_| has_key(variant, "election_timeout")),
            parameters: take_parameters(file, variant)?,
        })
    }

    /// Applies all but the architecture, the delay and the loss, on which the layout of `experiment` is based.
    pub(super) fn apply(&self, experiment: &mut Experiment) {
        experiment.environment.election_ticks = self.election_timeout_ms.map(|ms| (ms / TICK_MS) as usize);
        self.parameters
            .iter()
            .for_each(|(name, value)| experiment.environment.routing.set_parameter(name, *value));
        if let Architecture::Ownership { shards, replicas } = &mut experiment.scenario.architecture {
            (*shards, *replicas) = (self.shards.unwrap_or(*shards), self.replicas.unwrap_or(*replicas));
        }
    }
}

/// Whether `key` affects the architecture.
pub(super) fn has_key(variant: ComparedArchitecture, key: &str) -> bool {
    let kind = variant.architecture().kind;
    match key {
        "replicas" | "election_timeout" => matches!(kind, Architecture::Ownership { .. }),
        // `single-log` has one shard by definition.
        "shards" => matches!(kind, Architecture::Ownership { shards: 2.., .. }),
        _ => key
            .strip_prefix("parameters.")
            .is_none_or(|key| parameters(variant).iter().any(|(name, _)| *name == key)),
    }
}

fn parameters(variant: ComparedArchitecture) -> &'static [(&'static str, i64)] {
    extension::find(variant.name()).map_or(&[], Extension::parameters)
}

/// The parameters of other architectures are checked, and ignored.
fn take_parameters(
    file: &mut Table,
    variant: ComparedArchitecture,
) -> Result<Vec<(&'static str, i64)>, String> {
    let Value::Table(given) = file.remove("parameters").unwrap_or_else(|| Table::new().into()) else {
        return Err("`parameters` must be a table, as in parameters.NAME = 1".to_owned());
    };
    let known: Vec<&str> = ComparedArchitecture::all().flat_map(parameters).map(|(name, _)| *name).collect();
    for (name, value) in &given {
        if !known.contains(&name.as_str()) {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(format!(
                "no architecture of this program has the parameter {name:?}; they have: {known}"
            ));
        }
        value.as_integer().ok_or_else(|| format!("`parameters.{name}` must be a whole number"))?;
    }
    let value = |&(name, default): &(&'static str, i64)| {
        (name, given.get(name).and_then(Value::as_integer).unwrap_or(default))
    };
    Ok(parameters(variant).iter().map(value).collect())
}

fn take_number<T: TryFrom<i64>>(
    file: &mut Table,
    key: &str,
    range: &RangeInclusive<i64>,
) -> Result<Option<T>, String> {
    let Some(value) = file.remove(key) else { return Ok(None) };
    let number = value.as_integer().filter(|number| range.contains(number));
    let error = || format!("`{key}` must be a whole number from {} to {}", range.start(), range.end());
    number.and_then(|number| T::try_from(number).ok()).map(Some).ok_or_else(error)
}

fn take_loss(file: &mut Table) -> Result<f64, String> {
    let percent = file.remove("loss").map_or(Some(0.0), |value| value.try_into().ok());
    percent
        .filter(|it| (0.0..=100.0).contains(it))
        .ok_or_else(|| "`loss` must be from 0 to 100 percent".to_owned())
}

fn take_millis(file: &mut Table, key: &str, range: &RangeInclusive<u64>) -> Result<Option<u64>, String> {
    let Some(value) = file.remove(key) else { return Ok(None) };
    let ms = value.as_str().and_then(|text| u64::try_from(parse_exact(text, MILLISECOND).ok()?).ok());
    ms.filter(|ms| range.contains(ms)).map(Some).ok_or_else(|| {
        format!(
            "`{key}` must be whole milliseconds with a unit, from {}ms to {}ms",
            range.start(),
            range.end()
        )
    })
}
