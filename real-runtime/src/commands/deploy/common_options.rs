//! The options that a new host takes from the others: those with the same value on all of them.
//!
//! `quorate join` inherits no option that may differ between hosts, but `quorate configure` sets those too.

use super::host::RemoteHost;
use super::node_file::NodeFile;
use super::restoring::AWAIT_OPTION;
use quorate_common::address::Host;
use quorate_common::config::{ConfigSource, is_option};
use quorate_common::error::Failure;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use toml::{Table, Value};

/// The values of options, by names such as `log.level`.
pub(super) type OptionValues = BTreeMap<String, Value>;

/// The options that identify a node, its data or its cluster. A restart of one node at a time cannot change them.
pub(super) const FIXED: [&str; 12] = [
    "data",
    "archive.directory",
    "cluster.architecture",
    "cluster.ca",
    "cluster.joins",
    "cluster.listen",
    "cluster.members",
    "cluster.name",
    "cluster.node",
    "cluster.replicas",
    "cluster.secret_file",
    "cluster.shards",
];

/// The listeners that serve both IP versions.
pub(super) const DUAL_STACK_OPTIONS: [&str; 2] = ["tls.listen", "monitoring.listen_tls"];

/// Options that describe one node or its service, even if there is only one other node.
const PER_NODE: [&str; 5] =
    ["balancing.announce", "cluster.announce", "cluster.discover", "environment.expand", AWAIT_OPTION];

/// The options on which the `members` agree, with their listeners moved to the `new` host.
pub(super) fn collect(members: &mut [RemoteHost], new: &Host) -> Result<OptionValues, Failure> {
    let files = members.iter_mut().map(|host| Ok((host.read_config()?, host.address.clone())));
    common(files.collect::<Result<_, Failure>>()?, new)
}

/// Sets the `options` in the `file` of a new node.
pub(super) fn apply(file: &mut NodeFile, options: &OptionValues) -> Result<(), Failure> {
    options.iter().try_for_each(|(option, value)| {
        let value: toml_edit::Value = value.to_string().parse().expect("a value is displayed as TOML");
        file.set(option, Some(value.into()))
    })
}

fn common(files: Vec<(NodeFile, Host)>, new: &Host) -> Result<OptionValues, Failure> {
    let mut all = Vec::new();
    for (mut file, address) in files {
        let origin = format!("the configuration at {address}");
        file.move_listeners(&[address], new);
        all.push(transferable(Path::new(&origin), &file.to_string())?);
    }
    let mut common = all.pop().unwrap_or_default();
    common.retain(|option, value| all.iter().all(|other| other.get(option) == Some(value)));
    Ok(common)
}

/// The options in a member's `text` that also work on another host.
fn transferable(origin: &Path, text: &str) -> Result<OptionValues, Failure> {
    let mut config = ConfigSource::from_text(origin, text.to_owned()).for_admin_socket().parse()?;
    let mut options = OptionValues::new();
    for (name, value) in text.parse::<Table>().expect("the text was parsed") {
        match value {
            Value::Table(section) => {
                options.extend(section.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)));
            }
            value => drop(options.insert(name, value)),
        }
    }
    // `quorate join` copies the files and the lists of tables under its own names, and expands the variables.
    let expands = options.get("environment.expand") == Some(&Value::Boolean(true));
    let files = Vec::from_iter(config.input_files().into_iter().map(|(option, _)| option));
    let excluded = [&FIXED[..], &PER_NODE, &files, &["acl", "bridge", "listener"]].concat();
    options.retain(|option, value| {
        is_option(option)
            && !excluded.contains(&option.as_str())
            && !(expands && value.to_string().contains('$'))
    });
    // The installation adds the other IP version only if the new host has it.
    for option in DUAL_STACK_OPTIONS {
        if let Some(Value::Array(list)) = options.get_mut(option)
            && let [Some(own), Some(other)] =
                Vec::from_iter(list.iter().map(|it| it.as_str()?.parse::<SocketAddr>().ok()))[..]
            && !own.ip().is_unspecified()
            && other.ip().is_unspecified()
            && other.port() == own.port()
        {
            list.pop();
        }
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::{Host, NodeFile, apply, common};
    use crate::commands::prepare::default_configurations;

    #[test]
    fn a_new_host_gets_the_options_on_which_the_others_agree() {
        let hosts = [1, 2, 3].map(|it| Host::Number([192, 0, 2, it].into()));
        let file = |index: usize, options: &[(&str, &str)]| {
            let mut file = NodeFile::parse(&default_configurations(&hosts)[index], &"").expect("TOML");
            for (option, value) in options {
                let value = value.replace("OWN", &hosts[index].to_string());
                file.set(option, Some(value.parse().expect("a value"))).expect("an option");
            }
            file
        };
        let configured =
            [("latency_budget_ms", "60"), ("log.format", "'json'"), ("websocket.listen_tls", "['OWN:8084']")];
        let member = |index: usize, memory| {
            let own = [
                ("protection.memory_max_mib", memory),
                ("tls.key", "'./other.key'"),
                ("tls.listen", "['OWN:8883', '[::]:8883']"),
            ];
            (file(index, &[configured, own].concat()), hosts[index].clone())
        };
        let options = common(vec![member(0, "500"), member(1, "900")], &hosts[2]).expect("configurations");
        let mut new = file(2, &[]);
        apply(&mut new, &options).expect("options");
        let table = |file: NodeFile| file.to_string().parse::<toml::Table>().expect("TOML");
        assert_eq!(table(new), table(file(2, &configured)));
    }
}
