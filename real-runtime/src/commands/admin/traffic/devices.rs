//! `quorate devices`: shows the record of each client identifier, connected or not.

use crate::commands::admin::access::shared::{notes, print_change};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::listing::{ClientId, ListLimit, ago, counted, list_table, or_dash, print_list};
use crate::commands::admin::render::{fields, print_result};
use crate::commands::args::one_of;
use broker_core::internal::activity::host_of;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::{Device, DeviceEvent, ForgetResult, PresenceTopics};
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use serde::Serialize;

/// The number of unused users that are named below the table of problems.
const UNUSED_NAMES_MAX: usize = 20;

/// Find out when a device last published, and why it stopped
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct DevicesOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: DevicesCommand,
}

#[derive(Subcommand)]
enum DevicesCommand {
    /// List the devices that do not work, each with the cause
    Problems {
        /// A part of the client identifier, user, address or last topic
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Also show the age of the last incident, the user and the address
        #[arg(long)]
        wide: bool,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// List all devices, connected or not
    List {
        /// A part of the client identifier, user, address or last topic
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Only the devices in this state
        #[arg(long, value_parser = ["connected", "disconnected"])]
        state: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Show the record of a device
    Show(ClientId),
    /// Remove devices and their problems from the lists, until their next activity
    Forget {
        /// A client identifier, which stands for its whole row of `devices problems`
        #[arg(value_name = "CLIENT", required_unless_present = "search")]
        id: Option<String>,
        /// All devices with this text in the client identifier, user, address or last topic
        #[arg(long, value_name = "TEXT", conflicts_with = "id")]
        search: Option<String>,
    },
    /// Publish connects and disconnects as $SYS topics, on all nodes
    Presence {
        /// The new state [default: show it]
        #[arg(value_name = "STATE", value_parser = one_of([("on", true), ("off", false)]))]
        switch: Option<bool>,
    },
}

/// The result of `devices problems`.
#[derive(Serialize)]
struct ProblemReport {
    #[serde(flatten)]
    list: List<Device>,
    unused_users: List<String>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(DevicesOptions { admin, action }: &DevicesOptions) -> Result<(), Failure> {
    match action {
        DevicesCommand::Problems { search, wide, limit } => problems(admin, search.as_deref(), *wide, *limit),
        DevicesCommand::List { search, state, limit } => {
            list(admin, &with_query("/devices", &[("search", search), ("state", state)]), *limit)
        }
        DevicesCommand::Show(client) => show(admin, client),
        DevicesCommand::Forget { id, search } => {
            let path = with_query("/devices", &[("id", id), ("search", search)]);
            let result: ForgetResult = admin.connect()?.delete(&path)?;
            print_result(admin.format, &result, |result| {
                format!("forgot {}", counted(result.forgotten, "record"))
            })
        }
        DevicesCommand::Presence { switch } => presence(admin, *switch),
    }
}

fn problems(
    admin: &AdminOptions,
    search: Option<&str>,
    is_wide: bool,
    limit: ListLimit,
) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let path = |route| with_query(route, &[("search", search)]);
    let report = ProblemReport {
        list: api.list(&path("/devices/problems"), limit.get())?,
        unused_users: api.list(&path("/users/unused"), limit.get())?,
    };
    print_result(admin.format, &report, |ProblemReport { list, .. }| {
        let header = ["client", "last seen", "problem", "last incident", "user", "address", "cause"];
        if is_wide {
            list_table(list, true, header, problem_row)
        } else {
            list_table(list, true, default_columns(header), |device| default_columns(problem_row(device)))
        }
    })?;
    if admin.format.json {
        return Ok(());
    }
    // These remarks go to standard error, because a script would count them as rows.
    if report.list.items.is_empty() && report.list.is_complete {
        write_stderr(if search.is_some() { "no problem matches\n" } else { "no problems found\n" });
    }
    if let Some(unused) = describe_unused(&report.unused_users) {
        write_stderr(&format!("{}\n", notes(&[unused])));
    }
    Ok(())
}

/// The released columns. Scripts read the rest of a line as the cause, so none can be appended either.
fn default_columns<T>([client, last_seen, problem, _, _, _, cause]: [T; 7]) -> [T; 4] {
    [client, last_seen, problem, cause]
}

fn problem_row(device: &Device) -> [String; 7] {
    let problem = device.problem.as_ref();
    let cause = problem.map(|problem| match problem.identifiers {
        Some(count @ 2..) => format!("{} ({count} client identifiers)", problem.detail),
        _ => problem.detail.clone(),
    });
    [
        device.client.clone(),
        ago(device.last_seen_age_s),
        or_dash(problem.map(|problem| &problem.kind)),
        ago(problem.and_then(|problem| problem.age_s)),
        or_dash(device.user.as_ref()),
        host_of(&device.address).to_owned(),
        or_dash(cause),
    ]
}

fn describe_unused(users: &List<String>) -> Option<String> {
    let names = users.items.chunks(UNUSED_NAMES_MAX).next()?;
    let rest = if users.total > names.len() as u64 { ", ...; see `quorate users list --logins`" } else { "" };
    Some(format!("{} with no known login: {}{rest}", counted(users.total, "user"), names.join(", ")))
}

fn list(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header =
        ["client", "user", "node", "last seen", "last publish", "published", "denied", "dropped", "problem"];
    print_list(admin, path, limit, header, |device: &Device| {
        [
            device.client.clone(),
            or_dash(device.user.as_ref()),
            or_dash(device.is_connected.then_some(device.node)),
            ago(device.last_seen_age_s),
            ago(device.last_publish.as_ref().map(|last| last.age_s)),
            device.published.to_string(),
            device.denied.to_string(),
            device.dropped.to_string(),
            or_dash(device.problem.as_ref().map(|problem| &problem.kind)),
        ]
    })
}

fn show(admin: &AdminOptions, client: &ClientId) -> Result<(), Failure> {
    let device: Device = admin.connect()?.get(&client.path("/device"))?;
    print_result(admin.format, &device, |device| {
        let state = if device.is_connected { "connected to" } else { "not connected; last at" };
        let identity = [
            ("client", device.client.clone()),
            ("user", or_dash(device.user.as_ref())),
            ("address", device.address.clone()),
            ("state", format!("{state} node {}", device.node)),
            ("last seen", ago(device.last_seen_age_s)),
        ];
        fields(identity.into_iter().chain(history(device)))
    })
}

/// The fields that `quorate clients show` prints too.
pub(super) fn history(device: &Device) -> Vec<(&'static str, String)> {
    let last = |last: &Option<DeviceEvent>| {
        or_dash(last.as_ref().map(|last| format!("{}: {}", ago(Some(last.age_s)), last.detail)))
    };
    let mut lines = vec![
        ("last publish", last(&device.last_publish)),
        ("last close", last(&device.last_disconnect)),
        ("last refusal", last(&device.last_refusal)),
        ("logins", device.connects.to_string()),
        ("published", counted(device.published, "message")),
        ("denied", counted(device.denied, "request")),
        ("dropped", counted(device.dropped, "message")),
        (
            "problem",
            or_dash(device.problem.as_ref().map(|problem| format!("{}: {}", problem.kind, problem.detail))),
        ),
    ];
    if device.last_failed_handshake.is_some() {
        lines.push(("handshake", last(&device.last_failed_handshake)));
    }
    lines
}

fn presence(admin: &AdminOptions, switch: Option<bool>) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let describe = |presence: &PresenceTopics| {
        format!("presence topics are {}", if presence.enabled { "on" } else { "off" })
    };
    let Some(enabled) = switch else {
        return print_result(admin.format, &api.get("/presence")?, describe);
    };
    let presence = PresenceTopics { enabled };
    print_change(admin.format, &api.put("/presence", &presence)?, &describe(&presence))
}
