//! `quorate add-sensor`: makes a sensor's user and rule, and writes a folder to copy to the sensor.
//!
//! The folder precedes the user, so an interrupted command can be repeated with the same password.

use super::admin::access::shared::{confirm_password_checks, notes};
use super::admin::api::{ApiClient, with_query};
use super::admin::confirm::ConfirmFlag;
use super::node_selector::ConnectionOptions;
use super::output::print_line;
use super::recorder::setup::{LoginSources, is_refused};
use super::saved_connection;
use broker_core::{TopicFilter, TopicName};
use clap::Args;
use quorate_common::admin_types::archive::ArchiveStatus;
use quorate_common::admin_types::v1::access::{
    AclTest, AclTestQuery, NewRule, SettingsChanged, UserPage, UserPassword,
};
use quorate_common::config::{AclAccess, AclAction};
use quorate_common::error::Failure;
use quorate_common::text_file;
use quorate_node::auth::new_password;
use quorate_recorder::Login;
use serde_json::{Map, Value, json};
use std::fs::{self, DirBuilder, DirEntry};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

const SETTINGS_FILE: &str = "sensor.json";
const CA_FILE: &str = "ca.crt";
const PROGRAMS: [(&str, &str); 2] = [
    ("paho_sensor.py", include_str!("../../examples/sensors/paho_sensor.py")),
    ("micropython_sensor.py", include_str!("../../examples/sensors/micropython_sensor.py")),
];
const NAME_BYTES_MAX: usize = 64;
const AFTER_HELP: &str = "\
    The sensor publishes to lab/NAME/reading. Repeating the command updates the addresses in its folder.\n\n\
    Example:\n  quorate add-sensor lab freezer";

/// Create a sensor's user, and a folder with its password, the CA and a program
#[derive(Args)]
#[command(override_usage = "quorate add-sensor [OPTIONS] [DIR] <NAME>", after_help = AFTER_HELP)]
pub(crate) struct AddSensorOptions {
    /// The directory of `quorate deploy` or `quorate prepare` [default: that of the connection]
    #[arg(value_name = "DIR")]
    first: String,
    /// The sensor's name, of letters, digits, - and _
    #[arg(value_name = "NAME")]
    second: Option<String>,
    /// The folder to write [default: ./NAME]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    #[command(flatten)]
    confirmation: ConfirmFlag,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &AddSensorOptions) -> Result<(), Failure> {
    let file = Path::new(&options.first).join(saved_connection::FILE_NAME);
    let (connection, name) = match &options.second {
        Some(name) => (options.connection.with_connection(file), name),
        None if file.exists() => {
            return Err(Failure::usage(format!(
                "name the sensor, as in `quorate add-sensor {} freezer`",
                options.first
            )));
        }
        None => (options.connection.clone(), &options.first),
    };
    check_name(name)?;
    let folder = options.folder.clone().unwrap_or_else(|| name.into());
    let mut settings = read_settings(&folder, name)?;
    let (mut api, none) = (ApiClient::connect(&connection)?, Login::default());
    let mut login = LoginSources::new(&mut api, &connection, &none, &none)?.login(|_| 0);
    let uses_tls = login.brokers.iter().any(|url| url.uses_tls);
    if login.brokers.is_empty() || uses_tls && login.ca.is_none() {
        return Err(Failure::run(
            "the nodes' MQTT addresses or their CA are unknown; pass the cluster's --connection FILE",
        ));
    }
    let users: UserPage = api.get(&with_query("/users", &[("search", name)]))?;
    let exists = users.list.items.iter().any(|user| user.name == *name && !user.is_removed);
    let saved = settings.get("password").and_then(Value::as_str).map(str::to_owned);
    (login.user, login.password) = (Some(name.clone()), saved.clone());
    if exists && (saved.is_none() || is_refused(&login)?) {
        return Err(Failure::run(format!(
            "the user {name} exists, and {} lacks its password; name its folder with --folder, or run \
             `quorate users remove {name}` and repeat the command for a new password",
            folder.display()
        )));
    }
    let needs_rule = needs_rule(&mut api, name)?;
    let password = saved.map_or_else(new_password, Ok);
    let password = password.map_err(|error| Failure::run(format!("cannot generate a password: {error}")))?;
    let brokers = Vec::from_iter(login.brokers.iter().map(|url| url.address.to_string()));
    let ca = login.ca.as_deref().filter(|_| uses_tls);
    let values = [
        ("name", json!(name)),
        ("password", json!(password)),
        ("brokers", json!(brokers)),
        ("ca_file", json!(ca.map(|_| CA_FILE))),
    ];
    settings.extend(values.map(|(key, value)| (key.to_owned(), value)));
    write_folder(&folder, &settings, ca)?;

    let mut warnings = Vec::new();
    // On an open trial cluster, the first user would lock out all other clients.
    if !exists && (users.passwords_required || uses_tls) {
        confirm_password_checks(&mut api, options.confirmation)?;
        let changed: SettingsChanged =
            api.post("/users", &UserPassword { name: name.clone(), password, scram: None })?;
        warnings = changed.warnings;
        print_line(&format!("added the user {name}"))?;
    }
    if needs_rule {
        let (user, filter) = (Some(name.clone()), format!("lab/{name}/#"));
        let (access, action) = (AclAccess::Allow, AclAction::All);
        let rule = NewRule { user, anonymous: None, client: None, access, action, filter, position: Some(1) };
        api.post::<SettingsChanged>("/acl", &rule)?;
        print_line(&format!("added a rule that lets {name} use {}", rule.filter))?;
    }
    warnings.extend(archive_warning(&mut api, &format!("lab/{name}/reading")));
    let folder = folder.display();
    let text = format!(
        "wrote {folder}; copy it to the sensor, which needs `pip install paho-mqtt`, and run\n  \
         python3 {folder}/paho_sensor.py\n{}",
        notes(&warnings)
    );
    print_line(text.trim_end())
}

fn check_name(name: &str) -> Result<(), Failure> {
    let is_plain =
        !name.starts_with('-') && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '-' || it == '_');
    // The default rules give each user the topics under its own name.
    match name {
        "lab" | "public" => Err(Failure::usage(format!(
            "a user named {name} could use all topics under {name}/; choose another name"
        ))),
        _ if is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(()),
        _ => Err(Failure::usage(format!(
            "a sensor's name has 1 to {NAME_BYTES_MAX} letters, digits, - and _, such as freezer-2"
        ))),
    }
}

/// The settings of an earlier run. Refuses a folder with other contents.
fn read_settings(folder: &Path, name: &str) -> Result<Map<String, Value>, Failure> {
    let taken = || {
        Failure::run(format!(
            "{} exists, and is not the folder of {name}; choose another with --folder",
            folder.display()
        ))
    };
    let is_temporary = |entry: &DirEntry| text_file::is_temporary(&entry.file_name(), SETTINGS_FILE);
    match text_file::read(&folder.join(SETTINGS_FILE), 1 << 20) {
        Ok(text) => match serde_json::from_str::<Map<_, _>>(&text) {
            Ok(settings) if settings.get("name") == Some(&json!(name)) => Ok(settings),
            Ok(_) => Err(taken()),
            Err(error) => Err(Failure::run(format!(
                "{} is not valid JSON: {error}; correct it, and repeat the command",
                folder.join(SETTINGS_FILE).display()
            ))),
        },
        Err(error)
            if error.kind() == ErrorKind::NotFound
                && fs::read_dir(folder)
                    .into_iter()
                    .flatten()
                    .all(|it| it.is_ok_and(|it| is_temporary(&it))) =>
        {
            Ok(Map::new())
        }
        Err(_) => Err(taken()),
    }
}

/// Writes the settings and the CA. A program that exists may have been edited, and is kept.
fn write_folder(folder: &Path, settings: &Map<String, Value>, ca: Option<&str>) -> Result<(), Failure> {
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let names = PROGRAMS.map(|(name, _)| name).into_iter().chain([SETTINGS_FILE, CA_FILE]);
        names.clone().try_for_each(|name| text_file::remove_temporaries(folder, name))?;
        text_file::replace(&folder.join(SETTINGS_FILE), &format!("{:#}\n", json!(settings)), 0o600)?;
        let programs = PROGRAMS.into_iter().filter(|(name, _)| !folder.join(name).exists());
        let mut files = programs.chain(ca.map(|ca| (CA_FILE, ca)));
        files.try_for_each(|(name, text)| text_file::replace(&folder.join(name), text, 0o644))?;
        give_to_sudo_user(folder, names)
    };
    write().map_err(|error| Failure::run(format!("cannot write {}: {error}", folder.display())))
}

/// On a node, the command needs `sudo`. The invoking user must be able to copy the folder.
fn give_to_sudo_user<'a>(folder: &Path, names: impl Iterator<Item = &'a str>) -> io::Result<()> {
    let id = |variable| std::env::var(variable).ok()?.parse().ok();
    let Some(user) = id("SUDO_UID") else { return Ok(()) };
    let mut paths = names.map(|name| folder.join(name)).chain([folder.to_owned()]);
    paths.try_for_each(|path| match path.symlink_metadata() {
        Ok(metadata) if metadata.uid() == 0 => lchown(path, Some(user), id("SUDO_GID")),
        _ => Ok(()),
    })
}

/// Whether the sensor may not publish yet. Fails if a rule for its own topics denies that.
fn needs_rule(api: &mut ApiClient, name: &str) -> Result<bool, Failure> {
    let mut needs_rule = false;
    for topic in ["reading", "status"].map(|level| format!("lab/{name}/{level}")) {
        let query = AclTestQuery { user: Some(name.to_owned()), client: Some(name.to_owned()), topic };
        let decision = api.get::<AclTest>(&with_query("/acl/test", &query))?.publish;
        let Some(decision) = decision.filter(|decision| !decision.allowed) else { continue };
        if let Some(rule) = decision.rule.filter(|rule| rule.filter != "#") {
            let (position, topic) = (rule.position, query.topic);
            return Err(Failure::run(format!(
                "rule {position} of `quorate acl list` denies {topic}; change that rule, or the name"
            )));
        }
        needs_rule = true;
    }
    Ok(needs_rule)
}

fn archive_warning(api: &mut ApiClient, topic: &str) -> Option<String> {
    // A federated cluster has no archive to point to.
    let filters = api.get::<ArchiveStatus>("/archive").ok()?.policy.unwrap_or_default().filters;
    let name = TopicName::parse(topic.into()).ok()?;
    let is_archived = filters
        .iter()
        .flat_map(|it| TopicFilter::parse(&it.filter.as_str().into()))
        .any(|it| it.matches(&name));
    (!is_archived).then(|| format!("the archive does not keep {topic}; run `quorate archive add 'lab/#'`"))
}
