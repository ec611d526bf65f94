//! `quorate configure`: changes options on all hosts, one at a time.
//!
//! A node's reload reports the options that need a restart, also those that an interrupted run has left.

use super::cluster::{DeployedCluster, DeployedMember};
use super::common_options::FIXED;
use super::host::RemoteHost;
use super::lab::{CONFIG_FILE, DeploymentDir};
use super::node_file::NodeFile;
use super::{DeployedClusterArgs, restoring, rolling, warn};
use crate::commands::admin::render::table;
use crate::commands::output::print_line;
use clap::Args;
use quorate_common::address::Host;
use quorate_common::admin_types::v1::access::ReloadEffect;
use quorate_common::config::{check_type, is_option};
use quorate_common::error::Failure;
use toml_edit::{Item, Value};

const AFTER_HELP: &str = "\
    A node restarts only if an option needs that. `quorate config` lists the options.\n\n\
    Examples:\n  quorate configure lab latency_budget_ms=60 log.level=debug\n  \
    quorate configure lab --unset log.level";

/// The value that the plan shows for an option that is not set.
const DEFAULT: &str = "(default)";

/// The options with the addresses to which clients connect.
const CLIENT_LISTENERS: [&str; 5] =
    ["listen", "listener", "tls.listen", "websocket.listen", "websocket.listen_tls"];

/// Change options on all hosts, one at a time
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ConfigureOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
    /// An option and its value in TOML; a text needs no quotes
    #[arg(value_name = "OPTION=VALUE", value_parser = parse_assignment, required_unless_present = "unset")]
    set: Vec<OptionEdit>,
    /// Return this option to its default; can be repeated
    #[arg(long, value_name = "OPTION", value_parser = parse_removal)]
    unset: Vec<OptionEdit>,
}

#[derive(Clone)]
struct OptionEdit {
    option: String,
    value: Option<Value>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(options: &ConfigureOptions) -> Result<(), Failure> {
    let (existing, edits) = (&options.existing, [&options.unset[..], &options.set].concat());
    let (mut cluster, members) = rolling::open(existing)?;
    let addresses = Vec::from_iter(members.iter().map(|member| member.address.clone()));
    let (mut changes, mut rows) = (Vec::new(), Vec::new());
    let mut moves_clients = false;
    for member in &members {
        let index = cluster.connect(&member.address)?;
        let host = &mut cluster.hosts[index];
        let old = host.read_config()?;
        let new = edited(&old, &edits, &addresses, &member.address)?;
        let differs = edits.iter().any(|edit| shown(&old, edit) != shown(&new, edit));
        if differs {
            host.stage_config(&new)?;
            let outcome = host.session.try_run(&["check_config"], &[])?;
            if !outcome.has_succeeded {
                let cause = without_location(&outcome.errors);
                return Err(host.failure(&format!("cannot use the new options: {cause}")));
            }
        }
        moves_clients |= edits.iter().any(|edit| {
            let before = shown(&old, edit);
            CLIENT_LISTENERS.contains(&&*edit.option)
                && ![DEFAULT, "[]", &shown(&new, edit)].contains(&&*before)
        });
        let row =
            |it: &OptionEdit| [host.name().to_owned(), it.option.clone(), shown(&old, it), shown(&new, it)];
        rows.extend(edits.iter().map(row));
        changes.push(differs);
    }
    let founders = edited_founders(&cluster.lab, &edits, &addresses)?;
    print_line(&format!("\n{}", table(["host", "option", "old value", "new value"], rows)))?;
    if moves_clients {
        warn(
            "a sensor that uses a removed address or port cannot connect until you change `brokers` in its sensor.json",
        );
    }
    let is_changed = changes.contains(&true);
    rolling::confirm(existing, &cluster, "reload or restart", members.len())?;
    for (member, differs) in members.iter().zip(changes) {
        apply(&mut cluster, member, differs, existing)?;
    }
    members.last().map_or(Ok(()), |last| cluster.await_caught_up(last.node, existing.timeout()))?;
    // A rebuilt cluster gets its options from these files.
    for (file, number) in founders.iter().zip(1..) {
        file.write(&cluster.lab.founder_directory(number).join(CONFIG_FILE))?;
    }
    print_line(match is_changed {
        true => "all nodes run with the new options",
        false => "nothing changed in the nodes' files, which already had these values",
    })
}

/// Removes the name and the line of the staged file from an error, because the user has never seen that file.
fn without_location(error: &str) -> &str {
    let rest = error.split_once(".quorate-staged.toml").and_then(|(_, rest)| rest.split_once(": "));
    rest.map_or(error, |(_, cause)| cause)
}

/// `file` with the `edits`. In a listener, the address of any of the `members` stands for the node's `own`.
fn edited(file: &NodeFile, edits: &[OptionEdit], members: &[Host], own: &Host) -> Result<NodeFile, Failure> {
    let mut file = file.clone();
    edits.iter().try_for_each(|edit| file.set(&edit.option, edit.value.clone().map(Item::Value)))?;
    file.move_listeners(members, own);
    Ok(file)
}

fn edited_founders(
    lab: &DeploymentDir,
    edits: &[OptionEdit],
    members: &[Host],
) -> Result<Vec<NodeFile>, Failure> {
    let edit = |((address, _), number): ((Host, _), usize)| {
        edited(&NodeFile::read(&lab.founder_directory(number).join(CONFIG_FILE))?, edits, members, &address)
    };
    lab.founders()?.into_iter().zip(1..).map(edit).collect()
}

fn shown(file: &NodeFile, edit: &OptionEdit) -> String {
    match file.get(&edit.option).cloned().map(Item::into_value) {
        Some(Ok(value)) => {
            Vec::from_iter(value.decorated("", "").to_string().lines().map(str::trim)).join(" ")
        }
        _ => DEFAULT.to_owned(),
    }
}

/// Puts the staged file into effect, if it `differs`. If the node refuses it, the previous file returns.
fn apply(
    cluster: &mut DeployedCluster,
    member: &DeployedMember,
    differs: bool,
    existing: &DeployedClusterArgs,
) -> Result<(), Failure> {
    let index = cluster.connect(&member.address)?;
    if differs {
        cluster.await_safe_to_stop(member.node, existing.timeout())?;
        cluster.hosts[index].report("changing the configuration")?;
        cluster.hosts[index].session.run("change its configuration", &["change_config"], &[])?;
    }
    let host = &mut cluster.hosts[index];
    if !member.is_live || reload(host).map_err(|cause| roll_back(host, &cause))? {
        cluster.await_safe_to_stop(member.node, existing.timeout())?;
        let host = &mut cluster.hosts[index];
        host.report(&format!("restarting node {}", member.node))?;
        let restarted =
            host.session.run("restart the node", &["start", "restart"], &[]).and_then(|_| host.await_ready());
        restarted.map_err(|cause| roll_back(host, &cause))?;
    }
    cluster.hosts[index]
        .session
        .run("remove its previous configuration", &["forget_previous_config"], &[])
        .map(drop)
}

/// Returns whether an option needs a restart.
fn reload(host: &mut RemoteHost) -> Result<bool, Failure> {
    let changes = host.reload()?.changes;
    for change in changes.iter().filter(|change| change.effect == ReloadEffect::Overridden) {
        warn(&format!("{}: a setting of `quorate limits` overrides {}", host.name(), change.option));
    }
    Ok(changes.iter().any(|change| change.effect == ReloadEffect::NeedsRestart))
}

fn roll_back(host: &mut RemoteHost, cause: &Failure) -> Failure {
    rolling::roll_back(host, cause, "roll_back_config", "configuration")
}

fn parse_assignment(text: &str) -> Result<OptionEdit, String> {
    let (option, value) = text.split_once('=').ok_or("write OPTION=VALUE, such as log.level=debug")?;
    let OptionEdit { option, .. } = parse_removal(option)?;
    if option == restoring::AWAIT_OPTION {
        return Err("the nodes would refuse all clients; use `quorate deploy --restore`".to_owned());
    }
    let value = value.trim();
    let value = match value.parse::<Value>() {
        Ok(value) => value,
        Err(error) if value.starts_with(['[', '{', '"', '\'']) => {
            return Err(format!(
                "the value is not valid TOML ({}); write a list as '[\"a\", \"b\"]'",
                error.message()
            ));
        }
        Err(_) => value.into(),
    };
    // The type of an environment variable is known only on the host.
    if !text.contains("${") {
        check_type(&option, &value.to_string().parse().map_err(|_| "the value is not valid TOML")?)?;
    }
    Ok(OptionEdit { option, value: Some(value) })
}

fn parse_removal(option: &str) -> Result<OptionEdit, String> {
    let option = option.trim();
    if !is_option(option) {
        return Err("there is no such option; `quorate config` lists them".to_owned());
    }
    if FIXED.contains(&option) {
        return Err(
            "this option cannot change one host at a time; see docs/guide/operations.md#change-an-option"
                .to_owned(),
        );
    }
    Ok(OptionEdit { option: option.to_owned(), value: None })
}

#[cfg(test)]
mod tests {
    use super::{FIXED, is_option, parse_assignment};

    #[test]
    fn a_value_is_toml_or_else_a_text() {
        let value = |text: &str| parse_assignment(text).map(|edit| edit.value.expect("a value").to_string());
        assert_eq!(value("latency_budget_ms=60").as_deref(), Ok("60"));
        assert_eq!(value("log.level = debug").as_deref(), Ok("\"debug\""));
        assert_eq!(value("listen=['[::]:1']").as_deref(), Ok("['[::]:1']"));
        assert_eq!(value("listener=[]").as_deref(), Ok("[]"));
        assert!(FIXED.into_iter().all(is_option));
        for (text, error) in [
            ("log.level", "OPTION=VALUE"),
            ("log.levle=debug", "no such option"),
            ("cluster={}", "no such option"),
            ("bridge.name=a", "no such option"),
            ("cluster.node=9", "one host at a time"),
            ("admin.await_restore=true", "refuse all clients"),
            ("listen=[a]", "not valid TOML"),
            ("log.level=degub", "debug"),
            ("latency_budget_ms=soon", "an example is 'latency_budget_ms="),
            ("tls.listen=192.0.2.1:1", r#"write a list, as in 'tls.listen=["192.0.2.1:1"]'"#),
        ] {
            assert!(value(text).is_err_and(|why| why.contains(error)), "{text}");
        }
    }
}
