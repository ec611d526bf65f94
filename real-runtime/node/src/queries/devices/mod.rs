//! Lists, describes and diagnoses the device records. Each node has the records of all members.
//!
//! The diagnosis is a pure function of the records and the time. `diagnosis` judges each record alone,
//! `succession` and `attempts` relate the records to each other, and `survey` groups the results.

mod attempts;
mod diagnosis;
mod entry;
mod identifier;
mod succession;
mod survey;

#[cfg(test)]
mod tests;

use super::page::Pager;
use super::search::SearchTerm;
use crate::auth::Passwords;
use broker_core::ids::NodeId;
use broker_core::internal::activity::{
    DeviceCounters, DeviceIncident, DeviceRecord, DeviceTable, handshake_record_name,
};
use entry::DiagnosedDevice;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::access::User;
use quorate_common::admin_types::v1::devices::{Device, DeviceEvent, DeviceProblem, DeviceState};
use std::collections::{BTreeSet, HashMap, HashSet};
use survey::FleetDiagnosis;

/// The device records at one instant.
pub struct DeviceView<'a> {
    pub devices: &'a DeviceTable,
    /// The members that are up, including this node.
    pub reachable: &'a [NodeId],
    /// The members that seem to be up, but have not supplied their latest traffic.
    pub stale: &'a [NodeId],
    pub now_ms: u64,
}

impl DeviceView<'_> {
    /// Lists the devices with a problem first, each group by identifier.
    pub fn list(
        &self,
        search: SearchTerm,
        state: Option<DeviceState>,
        pager: &Pager<(bool, String)>,
    ) -> List<Device> {
        let (search, survey) = (search.into_matcher(), FleetDiagnosis::new(self));
        let matching = survey.devices.iter().filter(|entry| {
            let has_state = state.is_none_or(|state| match state {
                DeviceState::Connected => self.is_connected(entry.record),
                DeviceState::Disconnected => !self.is_connected(entry.record),
                DeviceState::Problem => entry.problem.is_some(),
            });
            has_state && entry.matches(&search)
        });
        let page = pager
            .borrowed(|(is_healthy, client)| (*is_healthy, &**client))
            .partial(matching, |entry| (entry.problem.is_none(), entry.client))
            .map(|entry| self.describe(entry, 1));
        pager.page_of(page.items, page.total, |device| (device.problem.is_none(), device.client.clone()))
    }

    /// Lists the newest record of each group of problems, by identifier and address.
    pub fn problems(&self, search: SearchTerm, pager: &Pager<(String, String)>) -> List<Device> {
        let (search, survey) = (search.into_matcher(), FleetDiagnosis::new(self));
        let groups = survey.problems();
        let matching = groups.iter().filter(|group| group.iter().any(|entry| entry.matches(&search)));
        let rows = matching.filter_map(|group| {
            Some((*group.iter().max_by_key(|entry| (entry.record.last_seen_ms, entry.client))?, group.len()))
        });
        let page = pager
            .borrowed(|(client, address)| (&**client, &**address))
            .partial(rows, |(entry, _)| (entry.client, &*entry.login().address))
            .map(|(entry, identifiers)| Device {
                user: entry.login().user.as_deref().map(str::to_owned),
                address: entry.login().address.to_string(),
                ..self.describe(entry, identifiers)
            });
        pager.page_of(page.items, page.total, |device| (device.client.clone(), device.address.clone()))
    }

    /// The number of rows of [`Self::problems`].
    pub fn problem_count(&self) -> usize {
        FleetDiagnosis::new(self).problems().len()
    }

    pub fn get(&self, client: &str) -> Option<Device> {
        self.devices.get(client)?;
        FleetDiagnosis::new(self)
            .entries()
            .find(|entry| entry.client == client)
            .map(|entry| self.describe(entry, 1))
    }

    /// The names of the record `client` and of the others in its row of [`Self::problems`].
    pub fn group_of(&self, client: &str) -> BTreeSet<String> {
        let survey = FleetDiagnosis::new(self);
        let groups =
            survey.problems().into_iter().filter(|group| group.iter().any(|entry| entry.client == client));
        record_names(survey.entries().filter(|entry| entry.client == client).chain(groups.flatten()))
    }

    /// The names of the records that match `search`.
    pub fn matching(&self, search: SearchTerm) -> BTreeSet<String> {
        let search = search.into_matcher();
        record_names(FleetDiagnosis::new(self).entries().filter(|entry| entry.matches(&search)))
    }

    /// Sets the last login of each of the `users`.
    pub fn add_last_logins(&self, users: &mut [User]) {
        let mut newest: HashMap<String, _> = users.iter().map(|user| (user.name.clone(), None)).collect();
        for (user, login) in self.logins() {
            if let Some(last) = newest.get_mut(user) {
                *last = Some(login).max(*last);
            }
        }
        for user in users {
            user.last_login = newest[&user.name].map(|(time_ms, client)| self.occurrence(time_ms, client));
        }
    }

    /// Lists the `users` without a recorded login.
    pub fn unused_users(&self, users: &Passwords, search: SearchTerm, pager: &Pager<String>) -> List<String> {
        let (search, used) =
            (search.into_matcher(), self.logins().map(|(user, _)| user).collect::<HashSet<_>>());
        let unused = users.names_after("").filter(|name| !used.contains(name) && search.includes([*name]));
        let page = pager.borrowed(String::as_str).partial(unused, |name| *name).map(str::to_owned);
        pager.page_of(page.items, page.total, String::clone)
    }

    /// The user of each record's last accepted login, with its time and the client identifier.
    fn logins(&self) -> impl Iterator<Item = (&str, (u64, &str))> {
        let accepted = self.devices.iter().filter(|(_, record)| record.login.is_accepted);
        accepted.filter_map(|(client, record)| {
            Some((record.login.user.as_deref()?, (record.login.time_ms, client)))
        })
    }

    fn describe(
        &self,
        DiagnosedDevice { client, record, problem, .. }: &DiagnosedDevice<'_>,
        identifiers: usize,
    ) -> Device {
        let incident = |incident: &DeviceIncident| self.occurrence(incident.time_ms, &incident.why);
        let DeviceCounters { connects, published, denied, dropped } = record.counts();
        let connected_to = record.connected_to(self.reachable);
        let handshakes = self.devices.get(&handshake_record_name(&record.login.address));
        // A handshake names only a host, so show it only if it can explain the device's problem.
        let handshake = handshakes.and_then(attempts::last_failure).filter(|failure| {
            problem.as_ref().is_some_and(|problem| {
                problem.kind == diagnosis::ProblemKind::Handshake
                    || (problem.kind.is_absence() && record.last_seen_ms < failure.time_ms)
            })
        });
        Device {
            client: (*client).to_owned(),
            user: record.login.user.as_deref().map(str::to_owned),
            address: record.login.address.to_string(),
            node: connected_to.map_or(record.login.node, |node| node.0),
            is_connected: connected_to.is_some(),
            last_seen_ms: record.last_seen_ms,
            last_seen_age_s: (record.last_seen_ms > 0).then(|| self.age_s(record.last_seen_ms)),
            last_publish: record.last_publish.as_ref().map(|last| self.occurrence(last.time_ms, &last.topic)),
            last_disconnect: record.last_disconnect.as_deref().map(incident),
            last_refusal: record.last_refusal().map(incident),
            last_failed_handshake: handshake.map(incident),
            connects,
            published,
            denied,
            dropped,
            problem: problem.as_ref().map(|problem| DeviceProblem {
                kind: problem.kind.name().to_owned(),
                detail: problem.detail.to_string(),
                age_s: Some(self.age_s(problem.time_ms)),
                identifiers: Some(identifiers as u64),
            }),
        }
    }

    fn occurrence(&self, time_ms: u64, detail: &str) -> DeviceEvent {
        DeviceEvent { time_ms, age_s: self.age_s(time_ms), detail: detail.to_owned() }
    }

    fn is_connected(&self, record: &DeviceRecord) -> bool {
        record.connected_to(self.reachable).is_some()
    }

    fn elapsed_ms(&self, time_ms: u64) -> u64 {
        self.now_ms.saturating_sub(time_ms)
    }

    fn age_s(&self, time_ms: u64) -> u64 {
        self.elapsed_ms(time_ms) / 1_000
    }
}

/// The names of the `entries`, and of the records of handshakes that are joined to them.
fn record_names<'e>(entries: impl Iterator<Item = &'e DiagnosedDevice<'e>>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for entry in entries {
        let joined = entry.problem.iter().filter(|problem| problem.kind == diagnosis::ProblemKind::Handshake);
        names.extend(joined.map(|problem| handshake_record_name(&problem.login.address)));
        names.insert(entry.client.to_owned());
    }
    names
}
