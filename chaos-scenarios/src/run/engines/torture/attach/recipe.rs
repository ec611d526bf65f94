//! Recipes for a cluster that is already running. `docs/guide/torture.md` describes the keys.

use super::endpoint::Endpoints;
use super::shell::ShellRunner;
use crate::run::connection::{Dialer, read_password, tls_config};
use crate::run::engines::torture::namespace::DEFAULT_PREFIX;
use crate::run::engines::torture::portable::FaultCapabilities;
use crate::run::engines::torture::recipe::Recipe;
use broker_core::TopicName;
use broker_core::ids::NodeId;
use quorate_common::address::{Address, Host};
use quorate_common::escape::plain;
use quorate_common::{text_file, toml_depth};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const FILE_BYTES_MAX: u64 = 1 << 20;
const TIMEOUT_S: u64 = 30;
/// The upper limit of `timeout_s` and `settles_ms`.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The longest user name and prefixes.
const NAME_BYTES_MAX: usize = 1_024;
/// Keys that show that a recipe is meant for a running cluster.
const OWN_KEYS: [&str; 7] = ["hosts", "user", "password", "password_file", "ca", "tls", "block"];

/// The keys of the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecipeFile {
    name: String,
    #[serde(default)]
    about: String,
    version: Option<String>,
    hosts: Vec<String>,
    address: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    tls: Option<bool>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    topic_prefix: Option<String>,
    client_prefix: Option<String>,
    kill: Option<String>,
    start: Option<String>,
    pause: Option<String>,
    resume: Option<String>,
    block: Option<String>,
    unblock: Option<String>,
    check_link: Option<String>,
    timeout_s: Option<u64>,
    #[serde(default)]
    settles_ms: u64,
    #[serde(default)]
    without: Vec<String>,
}

/// The command that injects a fault, and the command that heals it. Both contain placeholders.
#[derive(Debug)]
pub(super) struct FaultCommands {
    pub(super) inject: String,
    pub(super) heal: String,
}

/// A running cluster, as its recipe describes it.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The keys that all recipes have.
    pub(super) common: Recipe,
    hosts: Vec<Host>,
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) topic_prefix: String,
    pub(super) client_prefix: String,
    pub(super) kill: Option<FaultCommands>,
    pub(super) pause: Option<FaultCommands>,
    pub(super) block: Option<FaultCommands>,
    /// The command that succeeds if `{host}` reaches `{peer}`. Present if and only if `block` is.
    pub(super) check_link: Option<String>,
    pub(super) shell: ShellRunner,
}

impl Cluster {
    /// Loads a recipe, with its password and certificates. Returns `None` if `path` is not the recipe of a
    /// running cluster, which [`Recipe::load`] then loads or reports.
    ///
    /// # Errors
    /// If the recipe is invalid.
    pub(crate) fn load(path: &Path) -> Result<Option<Self>, String> {
        // A pipe can be read only once.
        let Some(Ok(text)) = path.is_file().then(|| text_file::read(path, FILE_BYTES_MAX)) else {
            return Ok(None);
        };
        let is_attached = match toml_depth::parse_table(&text) {
            Ok(table) => OWN_KEYS.iter().any(|key| table.contains_key(*key)),
            Err(_) => text.split(['\r', '\n']).any(|line| line.trim_start().starts_with("hosts")),
        };
        if !is_attached {
            return Ok(None);
        }
        // The error does not quote its line, which may hold a password.
        let keys = toml::from_str(&text).map_err(|error| {
            let line = text.bytes().take(error.span().map_or(0, |span| span.start)).filter(|it| *it == b'\n');
            let problem = match error.message() {
                message if message.starts_with("unknown field `password`") => {
                    "a recipe holds no password; name a file or /dev/env/VARIABLE in `password_file`".into()
                }
                message => plain(message),
            };
            format!("line {}: {problem}", line.count() + 1)
        });
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let cluster = keys.and_then(|keys| Cluster::new(keys, folder));
        cluster.map(Some).map_err(|problem| format!("cannot use the recipe {}: {problem}", path.display()))
    }

    fn new(keys: RecipeFile, folder: &Path) -> Result<Self, String> {
        let nodes = u8::try_from(keys.hosts.len()).ok().filter(|count| (1..=9).contains(count));
        let nodes = nodes.ok_or("`hosts` must list 1 to 9 hosts")?;
        let parse_host = |host: &String| {
            host.parse().map_err(|_| {
                format!(
                    "\"{}\" in `hosts` is not a host name or IP address; a port belongs in `address`",
                    plain(host)
                )
            })
        };
        let hosts = keys.hosts.iter().map(parse_host).collect::<Result<Vec<Host>, String>>()?;
        let endpoints = endpoints(&keys, &hosts, folder)?.into();
        let timeout = Duration::from_secs(keys.timeout_s.unwrap_or(TIMEOUT_S));
        if timeout.is_zero() || timeout.max(Duration::from_millis(keys.settles_ms)) > WAIT_MAX {
            return Err("`timeout_s` must be between 1 and 600, and `settles_ms` at most 600000".to_owned());
        }
        let topic_prefix = keys.topic_prefix.as_deref().unwrap_or(DEFAULT_PREFIX).trim_end_matches('/');
        let client_prefix = keys.client_prefix.as_deref().unwrap_or(DEFAULT_PREFIX);
        let is_name =
            |it: &str| it.len() <= NAME_BYTES_MAX && TopicName::parse(it.into()).is_ok() && plain(it) == it;
        if !is_name(topic_prefix) || topic_prefix.starts_with('$') {
            return Err(
                "`topic_prefix` must be a topic such as \"lab/chaos\", without `+`, `#` or a leading `$`"
                    .into(),
            );
        }
        if !is_name(client_prefix) || client_prefix.contains('/') {
            return Err(
                "`client_prefix` must be a word such as \"chaos\", without `/`, `+` or `#`".to_owned()
            );
        }
        if keys.block.is_some() != keys.check_link.is_some() {
            return Err(
                "`block` needs `check_link`, which shows that a partition took effect; set both".into()
            );
        }
        if keys.block.is_some() && nodes == 1 {
            return Err("`block` needs at least two `hosts`".to_owned());
        }
        keys.check_link.iter().try_for_each(|command| check_placeholders("check_link", command, nodes))?;
        let common = Recipe {
            name: keys.name,
            about: keys.about,
            version: keys.version,
            nodes,
            address: String::new(),
            address_311: None,
            start: String::new(),
            kill: None,
            pause: None,
            resume: None,
            settles_ms: keys.settles_ms,
            without: keys.without,
            files: BTreeMap::new(),
        };
        common.check_exclusions()?;
        Ok(Cluster {
            common,
            hosts,
            endpoints,
            topic_prefix: topic_prefix.to_owned(),
            client_prefix: client_prefix.to_owned(),
            kill: commands(["kill", "start"], keys.kill, keys.start, nodes)?,
            pause: commands(["pause", "resume"], keys.pause, keys.resume, nodes)?,
            block: commands(["block", "unblock"], keys.block, keys.unblock, nodes)?,
            check_link: keys.check_link,
            shell: ShellRunner { folder: folder.to_owned(), timeout },
        })
    }

    /// The name and the description for the report.
    pub(crate) fn title(&self) -> (&str, &str) {
        (&self.common.name, &self.common.about)
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (1..=self.common.nodes.into()).map(NodeId)
    }

    /// Every ordered pair of two nodes.
    pub(super) fn links(&self) -> Vec<(NodeId, NodeId)> {
        let pairs = self.nodes().flat_map(|node| self.nodes().map(move |peer| (node, peer)));
        pairs.filter(|(node, peer)| node != peer).collect()
    }

    pub(super) fn capabilities(&self) -> FaultCapabilities {
        FaultCapabilities {
            kill: self.kill.is_some(),
            pause: self.pause.is_some(),
            block: self.block.is_some(),
            retire: false,
            moves_faults: true,
        }
    }

    /// Fills in the placeholders of a command. Host names contain no character that a shell interprets.
    pub(super) fn fill(&self, command: &str, node: NodeId, peer: NodeId) -> String {
        let host = |node: NodeId| self.hosts[node.0 as usize - 1].to_string();
        let command = command.replace("{node}", &node.0.to_string()).replace("{host}", &host(node));
        command.replace("{peer_node}", &peer.0.to_string()).replace("{peer}", &host(peer))
    }
}

fn endpoints(keys: &RecipeFile, hosts: &[Host], folder: &Path) -> Result<Endpoints, String> {
    let [ca, certificate, key, password_file] = [&keys.ca, &keys.certificate, &keys.key, &keys.password_file]
        .map(|path| path.as_ref().map(|path| folder.join(path)));
    let has_files = ca.is_some() || certificate.is_some();
    if certificate.is_some() != key.is_some() {
        return Err("a client certificate needs both `certificate` and `key`".to_owned());
    }
    if has_files && keys.tls == Some(false) {
        return Err("`ca` and `certificate` need TLS; remove them, or `tls = false`".to_owned());
    }
    if password_file.is_some() && keys.user.is_none() {
        return Err("`password_file` needs a `user`".to_owned());
    }
    if keys.user.as_ref().is_some_and(|user| user.len() > NAME_BYTES_MAX || user.contains(char::is_control)) {
        return Err(format!("`user` must have at most {NAME_BYTES_MAX} bytes, and no control characters"));
    }
    let uses_tls = keys.tls.unwrap_or(has_files);
    let template = keys.address.as_deref().unwrap_or(if uses_tls { "{host}:8883" } else { "{host}:1883" });
    let mut addresses: Vec<Address> = Vec::new();
    for (node, host) in (1_u8..).zip(hosts) {
        // An IPv6 address has brackets only before a port.
        let host = host.at(1).to_string();
        let text =
            template.replace("{host}", &host[..host.len() - ":1".len()]).replace("{node}", &node.to_string());
        let address =
            text.parse().map_err(|_| format!("the `address` \"{}\" is not HOST:PORT", plain(&text)))?;
        if addresses.contains(&address) {
            return Err(format!(
                "two nodes have the address {address}; use {{host}} or {{node}} in `address`"
            ));
        }
        addresses.push(address);
    }
    let identity = certificate.as_deref().zip(key.as_deref());
    let dialer = Dialer {
        tls: uses_tls.then(|| tls_config(ca.as_deref(), identity)).transpose()?,
        user: keys.user.as_deref().map(Into::into),
        password: password_file.as_deref().map(read_password).transpose()?,
    };
    Ok(Endpoints { addresses, dialer })
}

fn commands(
    [inject_key, heal_key]: [&str; 2],
    inject: Option<String>,
    heal: Option<String>,
    nodes: u8,
) -> Result<Option<FaultCommands>, String> {
    match (inject, heal) {
        (None, None) => Ok(None),
        (Some(inject), Some(heal)) => {
            check_placeholders(inject_key, &inject, nodes)?;
            check_placeholders(heal_key, &heal, nodes)?;
            Ok(Some(FaultCommands { inject, heal }))
        }
        _ => Err(format!("`{heal_key}` heals the fault that `{inject_key}` injects; set both or neither")),
    }
}

/// Refuses a command that would act on another host or link than the fault's.
fn check_placeholders(key: &str, command: &str, nodes: u8) -> Result<(), String> {
    let has = |name: &str| command.replace("${", "").contains(&format!("{{{name}}}"));
    let is_about_link = matches!(key, "block" | "unblock" | "check_link");
    // The shell would expand `$192.0.2.1` to `92.0.2.1`.
    let as_variable = ["host", "node", "peer", "peer_node"]
        .into_iter()
        .find(|name| command.contains(&format!("${{{name}}}")));
    if command.trim().is_empty() {
        Err(format!("`{key}` is empty"))
    } else if let Some(name) = as_variable {
        Err(format!("`{key}`: write {{{name}}} without `$`; it is a placeholder, not a shell variable"))
    } else if has("dir") || has("net") {
        Err(format!("`{key}`: a recipe with `hosts` has no {{dir}} or {{net}}; use {{host}} or {{node}}"))
    } else if nodes > 1 && !has("host") && !has("node") {
        Err(format!("`{key}` must name its node with {{host}} or {{node}}"))
    } else if (has("peer") || has("peer_node")) != is_about_link {
        let verb = if is_about_link { "must" } else { "cannot" };
        Err(format!("`{key}` {verb} name the other end of a link with {{peer}} or {{peer_node}}"))
    } else {
        Ok(())
    }
}
