//! `quorate bridges dead-letters`, `resend` and `discard`: the messages that a bridge could not forward.

use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::confirm::{ConfirmFlag, nothing_matches};
use crate::commands::admin::listing::{ListLimit, counted, duration, message_row, print_list};
use crate::commands::admin::render::print_result;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::{DeadLetter, DeadLetterSelection, DeadLettersRemoved};
use quorate_common::error::Failure;
use quorate_node::util::clock;

const PATH: &str = "/bridge/dead-letters";

#[derive(Subcommand)]
pub(super) enum DeadLettersCommand {
    /// List the messages that a bridge could not forward
    DeadLetters {
        /// The name of the bridge
        bridge: String,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Queue dead letters again
    Resend(DeadLetterTarget),
    /// Delete dead letters
    Discard {
        #[command(flatten)]
        target: DeadLetterTarget,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

#[derive(Args)]
pub(super) struct DeadLetterTarget {
    /// The name of the bridge
    bridge: String,
    /// One message [default: all]
    id: Option<u64>,
}

pub(super) fn execute(admin: &AdminOptions, action: &DeadLettersCommand) -> Result<(), Failure> {
    match action {
        DeadLettersCommand::DeadLetters { bridge, limit } => {
            print(admin, &with_query(PATH, &[("bridge", bridge)]), *limit)
        }
        DeadLettersCommand::Resend(target) => resend(admin, target),
        DeadLettersCommand::Discard { target, confirmation } => {
            let mut api = admin.connect()?;
            let (found, selection) = select(&mut api, target)?;
            let owner = format!("the bridge \"{}\"", target.bridge);
            discard(admin, &mut api, &with_query(PATH, &selection), (&found, &owner), *confirmation)
        }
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

/// The dead letters of `target`, and a selection that excludes later ones. A resent message can be dead-lettered
/// again at once, so the requests would otherwise never end.
fn select(
    api: &mut ApiClient,
    DeadLetterTarget { bridge, id }: &DeadLetterTarget,
) -> Result<(List<DeadLetter>, DeadLetterSelection), Failure> {
    let mut found: List<DeadLetter> = api.list(&with_query(PATH, &[("bridge", bridge)]), None)?;
    found.items.retain(|stored| id.is_none_or(|id| stored.id == id));
    found.total = found.items.len() as u64;
    let id_max = Some(found.items.last().map_or(0, |stored| stored.id));
    Ok((found, DeadLetterSelection { bridge: bridge.clone(), id: *id, id_max }))
}

fn resend(admin: &AdminOptions, target: &DeadLetterTarget) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let (_, selection) = select(&mut api, target)?;
    remove_all(admin, "queued", &mut || api.post("/bridge/resend", &selection))
}

/// Deletes the dead letters at `path` after a confirmation. `found` lists them, and `owner` names their bridge or
/// session.
pub(super) fn discard(
    admin: &AdminOptions,
    api: &mut ApiClient,
    path: &str,
    (found, owner): (&List<DeadLetter>, &str),
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    if found.total == 0 && found.is_complete {
        return Err(nothing_matches(&format!("such dead letter of {owner} exists")));
    }
    confirmation.ask_to_delete(&format!("{} of {owner}", counted(found.total, "dead letter")))?;
    remove_all(admin, "deleted", &mut || api.delete(path))
}

/// Repeats `request` until no dead letter remains, and prints their number after `verb`.
fn remove_all(
    admin: &AdminOptions,
    verb: &str,
    request: &mut dyn FnMut() -> Result<DeadLettersRemoved, Failure>,
) -> Result<(), Failure> {
    let mut total = DeadLettersRemoved { messages: 0, remaining: 1 };
    while total.remaining > 0 {
        let part = request()?;
        total = DeadLettersRemoved { messages: total.messages + part.messages, ..part };
    }
    print_result(admin.format, &total, |total| format!("{verb} {}", counted(total.messages, "message")))
}
