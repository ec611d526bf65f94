//! `quorate bridges dead-letters`, `resend` and `discard`: the messages that a bridge could not forward.

use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::Confirmation;
use crate::commands::admin::listing::{ListLimit, counted, duration, message_row, print_list};
use crate::commands::admin::render::print_result;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::{DeadLetter, DeadLetterSelection, DeadLettersRemoved};
use quorate_common::error::Failure;
use quorate_node::util::clock;

const PATH: &str = "/bridge/dead-letters";

#[derive(Subcommand)]
pub(super) enum Action {
    /// List the messages that a bridge could not forward
    DeadLetters {
        /// The name of the bridge
        bridge: String,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Queue dead letters again
    Resend(Target),
    /// Delete dead letters
    Discard {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Args, Clone)]
pub(super) struct Target {
    /// The name of the bridge
    bridge: String,
    /// One message [default: all]
    id: Option<u64>,
}

pub(super) fn execute(admin: &AdminOptions, action: &Action) -> Result<(), Failure> {
    match action {
        Action::DeadLetters { bridge, limit } => {
            print(admin, &with_query(PATH, &[("bridge", bridge)]), *limit)
        }
        Action::Resend(target) => remove(admin, target.clone(), None),
        Action::Discard { target, confirmation } => remove(admin, target.clone(), Some(*confirmation)),
    }
}

/// Prints the dead letters at `path`, whose query selects the bridge or the session.
pub(super) fn print(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header = ["id", "age", "topic", "qos", "bytes", "reason", "payload"];
    print_list(admin, path, limit, header, |stored: &DeadLetter| {
        let [topic, qos, _, bytes, payload, _] = message_row(&stored.message);
        let age_s = (clock::wall().as_millis() / 1_000).saturating_sub(stored.id / 1_000_000);
        [stored.id.to_string(), duration(age_s), topic, qos, bytes, stored.reason.clone(), payload]
    })
}

/// Resends the selected messages, or discards them after the confirmation `discard`.
fn remove(
    admin: &AdminOptions,
    Target { bridge, id }: Target,
    discard: Option<Confirmation>,
) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let resends = discard.is_none();
    let found: List<DeadLetter> = api.list(&with_query(PATH, &[("bridge", &bridge)]), None)?;
    if let Some(confirmation) = discard {
        let count = if id.is_some() { 1 } else { found.total };
        confirmation.ask(&format!("delete {} of the bridge \"{bridge}\"", counted(count, "dead letter")))?;
    }
    // Bound the IDs so that the loop ends: a resent message can be dead-lettered again while it runs.
    let id_max = Some(found.items.last().map_or(0, |stored| stored.id));
    let selection = DeadLetterSelection { bridge, id, id_max };
    let mut total = DeadLettersRemoved { messages: 0, remaining: 1 };
    while total.remaining > 0 {
        let part: DeadLettersRemoved = match resends {
            true => api.post("/bridge/resend", &selection)?,
            false => api.delete(&with_query(PATH, &selection))?,
        };
        total = DeadLettersRemoved { messages: total.messages + part.messages, ..part };
    }
    print_result(admin.format, &total, |total| {
        format!("{} {}", if resends { "queued" } else { "deleted" }, counted(total.messages, "message"))
    })
}
