//! Finds the places outside the archive that still have deleted readings, and the commands that clear them.

use crate::commands::admin::api::{ApiClient, with_query};
use quorate_common::admin_types::archive::{Deletion, ExcludedPeriod};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::{Bridge, DeadLetter};
use quorate_common::admin_types::v1::messages::MessageDetails;
use quorate_common::admin_types::v1::sessions::{SessionDetails, SessionSummary};
use quorate_common::error::Failure;
use quorate_common::escape::{plain, shell_word};
use quorate_common::filter_sets::{covers, intersect};
use quorate_common::noun::counted;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The number of retained messages whose times are checked.
const RETAINED_MAX: usize = 1_000;
/// The number of queues that are checked, longest first. Each takes a request.
const QUEUES_MAX: usize = 500;

/// A place that has, or may have, some of the readings.
#[derive(Serialize)]
pub(super) struct ReadingLocation {
    description: String,
    /// The command that clears the place. Null if Quorate has none.
    command: Option<String>,
    /// Whether a matching message was seen there. Otherwise the place is a guess.
    pub(super) is_seen: bool,
}

impl ReadingLocation {
    fn new(description: String, subcommand: &str, argument: &str) -> Self {
        ReadingLocation { description, command: Some(command(subcommand, argument)), is_seen: true }
    }

    fn guess(description: impl Into<String>) -> Self {
        ReadingLocation { description: description.into(), command: None, is_seen: false }
    }
}

fn command(subcommand: &str, argument: &str) -> String {
    let separator = if argument.starts_with('-') { "-- " } else { "" };
    format!("quorate {subcommand} {separator}{}", shell_word(argument))
}

/// One line for each place, and one for its command. Guesses follow under their own heading.
pub(super) fn describe(places: &[ReadingLocation]) -> String {
    let mut text = String::new();
    for (is_seen, heading) in
        [(true, "such readings remain in:\n"), (false, "none was seen, but some may be in:\n")]
    {
        let mut places = places.iter().filter(|place| place.is_seen == is_seen).peekable();
        text.extend(places.peek().map(|_| heading));
        for ReadingLocation { description, command, .. } in places {
            text += &format!("- {}\n", plain(description));
            text.extend(command.iter().map(|command| format!("    {}\n", plain(command))));
        }
    }
    text
}

/// The places that the cluster cannot inspect.
pub(super) fn outside_cluster() -> [ReadingLocation; 2] {
    [
        ReadingLocation {
            description: "earlier backups, until their rotation; this replaces all backups in a directory"
                .to_owned(),
            command: Some("quorate backup --keep 1 DIRECTORY/".to_owned()),
            is_seen: false,
        },
        ReadingLocation::guess("any export, recorder's database or bridged broker that has received them"),
    ]
}

/// The retained messages, queues and dead letters with readings of `deletion`. A failed search is listed as a place.
pub(super) fn in_cluster(api: &mut ApiClient, deletion: &Deletion) -> Vec<ReadingLocation> {
    let mut search = ReadingLocationSearch { api, deletion, places: Vec::new(), is_complete: true };
    let results = [search.retained(), search.queues(), search.dead_letters()];
    let silent_node = (!search.is_complete).then(|| "a node did not respond".to_owned());
    let cause = results.into_iter().find_map(Result::err).map(|error| error.to_string()).or(silent_node);
    let unknown = cause.map(|cause| format!("other retained messages, queues or dead letters ({cause})"));
    search.places.into_iter().chain(unknown.map(ReadingLocation::guess)).collect()
}

struct ReadingLocationSearch<'s> {
    api: &'s mut ApiClient,
    deletion: &'s Deletion,
    places: Vec<ReadingLocation>,
    is_complete: bool,
}

impl ReadingLocationSearch<'_> {
    fn retained(&mut self) -> Result<(), Failure> {
        let filter = &self.deletion.filter;
        let list = self.list(&with_query("/retained", &[("filter", filter)]), Some(RETAINED_MAX))?;
        if let Some((share, is_seen)) = self.share(&list.items, list.total, true) {
            let description = format!("{share} of {} in {filter}", counted(list.total, "retained message"));
            self.places.push(ReadingLocation {
                is_seen,
                ..ReadingLocation::new(description, "retained delete", filter)
            });
        }
        Ok(())
    }

    fn queues(&mut self) -> Result<(), Failure> {
        let sessions: List<SessionSummary> = self.list("/sessions?sort=messages", Some(QUEUES_MAX + 1))?;
        let mut queues = sessions.items.iter().filter(|session| session.messages > 0);
        for session in queues.by_ref().take(QUEUES_MAX) {
            let details = self.api.get(&with_query("/session", &[("id", &session.client)]))?;
            self.queue(&details);
        }
        if queues.next().is_some() {
            let description = format!("other queues; only the {QUEUES_MAX} longest were checked");
            self.places.push(ReadingLocation::guess(description));
        }
        Ok(())
    }

    fn queue(&mut self, SessionDetails { session, filters, queued, .. }: &SessionDetails) {
        let mut filters =
            filters.iter().map(|it| &it.filter).chain(session.group.as_ref().map(|_| &session.client));
        let subscribes = filters.any(|it| intersect(without_share(it), &self.deletion.filter).is_some());
        let Some((share, is_seen)) = self.share(queued, session.messages, subscribes) else { return };
        let (client, messages) = (&session.client, counted(session.messages, "message"));
        let description = format!("{share} of {messages} in the queue of \"{client}\"");
        let place = match (&session.group, client.strip_prefix("$bridge/")) {
            (Some(group), _) => {
                let commands =
                    Vec::from_iter(group.clients.iter().map(|member| command("sessions delete", member)));
                ReadingLocation { description, command: Some(commands.join("; ")), is_seen }
            }
            (None, Some(bridge)) => ReadingLocation::new(description, "bridges remove", bridge),
            (None, None) => ReadingLocation::new(description, "sessions delete", client),
        };
        self.places.push(ReadingLocation { is_seen, ..place });
    }

    fn dead_letters(&mut self) -> Result<(), Failure> {
        // The wildcard selects the dead letters of all bridges and sessions, but does not tell their owners.
        let (mut unassigned, _) = self.count_dead_letters("/bridge/dead-letters", ("bridge", "+"))?;
        if unassigned == 0 {
            return Ok(());
        }
        let bridges = self.list::<Bridge>("/bridges", None)?.items.into_iter().map(|it| (it.name, true));
        let sessions = self.list::<SessionSummary>("/sessions?sort=client", None)?.items.into_iter();
        for (owner, is_bridge) in bridges.chain(sessions.map(|it| (it.client, false))) {
            let (route, key, subcommand) = match is_bridge {
                true => ("/bridge/dead-letters", "bridge", "bridges discard"),
                false => ("/session/dead-letters", "id", "sessions discard"),
            };
            let (count, total) = self.count_dead_letters(route, (key, &owner))?;
            if count > 0 {
                let description = format!("{count} of {} of \"{owner}\"", counted(total, "dead letter"));
                self.places.push(ReadingLocation::new(description, subcommand, &owner));
            }
            unassigned = unassigned.saturating_sub(count);
            if unassigned == 0 {
                return Ok(());
            }
        }
        self.places.push(ReadingLocation {
            description: format!("{} of a removed bridge or session", counted(unassigned, "dead letter")),
            command: Some("quorate bridges discard NAME; quorate sessions discard CLIENT".to_owned()),
            is_seen: true,
        });
        Ok(())
    }

    /// The number of deleted readings among the dead letters of `owner`, and the number of all its dead letters.
    fn count_dead_letters(&mut self, route: &str, owner: (&str, &str)) -> Result<(u64, u64), Failure> {
        let list: List<DeadLetter> = self.list(&with_query(route, &[owner]), None)?;
        Ok((list.items.iter().filter(|stored| self.is_deleted(&stored.message)).count() as u64, list.total))
    }

    fn list<T: DeserializeOwned>(&mut self, path: &str, limit: Option<usize>) -> Result<List<T>, Failure> {
        let list = self.api.list(path, limit)?;
        self.is_complete &= list.is_complete;
        Ok(list)
    }

    /// How many of `total` messages are deleted readings, as a phrase, and whether any was seen. Only the `first`
    /// messages are known. If none of those matches, the others yield a guess if they `may_match`.
    fn share(&self, first: &[MessageDetails], total: u64, may_match: bool) -> Option<(String, bool)> {
        let found = first.iter().filter(|message| self.is_deleted(message)).count();
        match (found, total.saturating_sub(first.len() as u64)) {
            (0, 0) => None,
            (0, unknown) => may_match.then(|| (format!("{unknown} unchecked"), false)),
            (_, 0) => Some((found.to_string(), true)),
            _ => Some((format!("at least {found}"), true)),
        }
    }

    fn is_deleted(&self, message: &MessageDetails) -> bool {
        let (period, text) = (ExcludedPeriod::of(self.deletion), message.text.as_deref().unwrap_or_default());
        covers(&self.deletion.filter, &message.topic)
            && message
                .arrived_ms
                .is_none_or(|arrived_ms| period.has_payload(arrived_ms as i64, text.as_bytes()))
    }
}

/// The topic filter of a subscription, which may be shared.
fn without_share(filter: &str) -> &str {
    filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).map_or(filter, |(_, filter)| filter)
}
