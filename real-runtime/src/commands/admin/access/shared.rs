//! The confirmation and output that the access commands share.

use crate::commands::admin::api::{ApiClient, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::listing::queued_messages;
use crate::commands::admin::render::{OutputFormat, print_result};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::access::{SettingsChanged, UserPage};
use quorate_common::admin_types::v1::sessions::{SessionSort, SessionSummary, SessionsQuery};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use serde::Serialize;

/// The API's name for a variant of an enum.
pub(in crate::commands::admin) fn name_of(variant: impl Serialize) -> String {
    to_json(&variant).as_str().unwrap_or_default().to_owned()
}

/// Asks before the first user is added at a node that checks no passwords.
pub(in crate::commands) fn confirm_password_checks(
    api: &mut ApiClient,
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    if !api.get::<UserPage>("/users?limit=1")?.passwords_required {
        confirmation.ask("turn on password checks permanently, and disconnect clients that fail them")?;
    }
    Ok(())
}

/// Prints `summary` and the warnings of a change.
pub(in crate::commands) fn print_change(
    format: OutputFormat,
    changed: &SettingsChanged,
    summary: &str,
) -> Result<(), Failure> {
    print_result(format, changed, |changed| format!("{}\n{}", plain(summary), notes(&changed.warnings)))
}

/// One line for each warning.
pub(in crate::commands) fn notes(warnings: &[impl AsRef<str>]) -> String {
    let lines: Vec<String> = warnings.iter().map(|text| format!("note: {}", plain(text.as_ref()))).collect();
    lines.join("\n")
}

/// A phrase for the number of messages in all queues.
pub(super) fn count_queued(api: &mut ApiClient) -> Result<String, Failure> {
    let query = SessionsQuery { sort: Some(SessionSort::Client), ..SessionsQuery::default() };
    let sessions = api.list::<SessionSummary>(&with_query("/sessions", &query), None)?;
    let messages = sessions.items.iter().map(|session| session.messages).sum();
    Ok(queued_messages(sessions.is_complete.then_some(messages)))
}
