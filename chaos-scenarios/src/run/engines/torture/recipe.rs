//! Recipes: how to start, kill and pause a third-party broker.

use super::FAMILIES;
use super::features::OptionalFeature;
use crate::input_file;
use serde::Deserialize;
use sim::history::Version;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// A broker and its nodes, as a TOML file describes them. The texts in the file can contain
/// placeholders. `{node}` is the number of a node, from 1 on. `{net}` is the first three bytes of
/// loopback addresses that nobody else uses during a run. `{host}` is the node's address among
/// these. `{dir}` is the node's own folder, which holds only `files` when a run begins.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recipe {
    /// The broker's name in the report.
    pub name: String,
    /// Notes for the report: where the broker comes from, and which settings differ from the defaults.
    #[serde(default)]
    pub about: String,
    /// A command whose first line of output names the version.
    pub version: Option<String>,
    /// The number of nodes.
    #[serde(default = "one")]
    pub nodes: u8,
    /// The address of a node for clients.
    #[serde(default = "default_address")]
    pub address: String,
    /// The address of a node for clients that speak 3.1.1, if it is a different one.
    pub address_311: Option<String>,
    /// The command that starts a node. Without `kill`, this command is the node's process and must
    /// stay in the foreground.
    pub start: String,
    /// The command that ends a node at once, as `kill -9` does
    /// [default: SIGKILL to the process and its children].
    pub kill: Option<String>,
    /// The command that pauses a node [default: SIGSTOP].
    pub pause: Option<String>,
    /// The command that resumes a node [default: SIGCONT].
    pub resume: Option<String>,
    /// How long the nodes take to find each other, in milliseconds after all of them listen. They
    /// get the same time to recover at the end of a run.
    #[serde(default)]
    pub settles_ms: u64,
    /// Features that the broker lacks (`mqtt-5`, `qos-2`, `persistence`, `any-login`), and scenario
    /// families to skip.
    #[serde(default)]
    pub without: Vec<String>,
    /// The files in each node's folder when a run begins.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
}

/// The recipes that are part of the program.
const BUILT_IN: [(&str, &str); 9] = [
    ("mosquitto", include_str!("../../../../recipes/mosquitto.toml")),
    ("mosquitto-careful", include_str!("../../../../recipes/mosquitto-careful.toml")),
    ("nats-cluster", include_str!("../../../../recipes/nats-cluster.toml")),
    ("quorate-cluster", include_str!("../../../../recipes/quorate-cluster.toml")),
    ("rabbitmq-cluster", include_str!("../../../../recipes/rabbitmq-cluster.toml")),
    ("rmqtt", include_str!("../../../../recipes/rmqtt.toml")),
    ("rmqtt-cluster", include_str!("../../../../recipes/rmqtt-cluster.toml")),
    ("rmqtt-cluster-store", include_str!("../../../../recipes/rmqtt-cluster-store.toml")),
    ("rumqttd", include_str!("../../../../recipes/rumqttd.toml")),
];

/// Where Debian installs brokers. The search path of users other than root lacks these folders.
const EXTRA_PATH: &str = "/usr/local/sbin:/usr/sbin:/sbin";

/// A shell that runs `command`.
pub(super) fn shell(command: &str) -> std::process::Command {
    let path =
        std::env::var("PATH").map_or_else(|_| EXTRA_PATH.to_owned(), |path| format!("{path}:{EXTRA_PATH}"));
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", command]).env("PATH", path);
    shell
}

const fn one() -> u8 {
    1
}

fn default_address() -> String {
    "{host}:1883".to_owned()
}

/// The values of the placeholders in a recipe.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecipePlaceholders<'a> {
    pub(super) node: u8,
    pub(super) net: Ipv4Addr,
    pub(super) dir: &'a Path,
}

impl Recipe {
    /// Loads the recipe in a file, or the built-in recipe of that name.
    ///
    /// # Errors
    /// If there is no such recipe, or if it is invalid. The error is a readable message.
    pub fn load(path: &Path) -> Result<Self, String> {
        let built_in =
            BUILT_IN.iter().find(|(name, _)| path == Path::new(name)).map(|(_, text)| (*text).to_owned());
        let text = built_in.map_or_else(|| input_file::read(path), Ok).map_err(|error| {
            let names: Vec<&str> = BUILT_IN.iter().map(|(name, _)| *name).collect();
            format!("{error}; the built-in recipes are {}", names.join(", "))
        });
        let recipe = text.and_then(|text| toml::from_str(&text).map_err(|error| error.to_string()));
        let recipe: Recipe =
            recipe.map_err(|why| format!("cannot use the recipe {}: {why}", path.display()))?;
        if !(1..=9).contains(&recipe.nodes) {
            return Err(format!("{}: `nodes` must be between 1 and 9", path.display()));
        }
        recipe.check_exclusions().map_err(|problem| format!("{}: {problem}", path.display()))?;
        Ok(recipe)
    }

    /// Validates `without`.
    pub(super) fn check_exclusions(&self) -> Result<(), String> {
        let features = OptionalFeature::ALL.map(OptionalFeature::name);
        let is_known = |name: &String| FAMILIES.iter().chain(&features).any(|known| known == name);
        if self.without.iter().all(is_known) && self.families().next().is_some() {
            return Ok(());
        }
        let (families, features) = (FAMILIES.join(", "), features.join(", "));
        Err(format!("`without` may list some, but not all, of {families}, and the features {features}"))
    }

    /// The scenario families that apply to the broker.
    pub(super) fn families(&self) -> impl Iterator<Item = &'static str> {
        FAMILIES.into_iter().filter(|name| {
            !self.excludes(name) && !self.missing_features().any(|feature| feature.is_required_by(name))
        })
    }

    /// The protocol features that the broker does not implement.
    pub(super) fn missing_features(&self) -> impl Iterator<Item = OptionalFeature> {
        OptionalFeature::ALL.into_iter().filter(|feature| self.excludes(feature.name()))
    }

    fn excludes(&self, name: &str) -> bool {
        self.without.iter().any(|excluded| excluded == name)
    }

    /// The version that the broker reports.
    pub(crate) fn version(&self) -> Option<String> {
        let output = shell(self.version.as_ref()?).output().ok()?;
        let text = [output.stdout, output.stderr].concat();
        String::from_utf8_lossy(&text).lines().next().map(|line| line.trim().to_owned())
    }
}

impl RecipePlaceholders<'_> {
    pub(super) fn fill(&self, text: &str) -> String {
        let [a, b, c, _] = self.net.octets();
        let net = format!("{a}.{b}.{c}");
        let text = text.replace("{host}", &format!("{net}.{}", self.node)).replace("{net}", &net);
        text.replace("{node}", &self.node.to_string()).replace("{dir}", &self.dir.display().to_string())
    }

    /// Where clients that speak `version` find the node.
    pub(super) fn address(&self, recipe: &Recipe, version: Version) -> Result<SocketAddr, String> {
        let own = recipe.address_311.as_ref().filter(|_| version == Version::V311);
        let text = self.fill(own.unwrap_or(&recipe.address));
        text.parse().map_err(|_| format!("'{text}' is not a socket address"))
    }
}
