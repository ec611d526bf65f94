//! The unit of the diagnosis, and the keys by which it is grouped and searched.

use super::diagnosis::Diagnosis;
use broker_core::internal::activity::{DeviceRecord, LoginAttempt, host_of};
use broker_core::view::ListQuery;

/// A record and its diagnosis.
pub(super) struct DiagnosedDevice<'r> {
    pub(super) client: &'r str,
    pub(super) record: &'r DeviceRecord,
    pub(super) problem: Option<Diagnosis<'r>>,
    /// Whether the device has a newer identifier.
    pub(super) is_replaced: bool,
}

impl<'r> DiagnosedDevice<'r> {
    /// The attempt that has the problem, or else the last login.
    pub(super) fn login(&self) -> &'r LoginAttempt {
        self.problem.as_ref().map_or(&self.record.login, |problem| problem.login)
    }

    pub(super) fn user(&self) -> &'r str {
        self.login().user.as_deref().unwrap_or_default()
    }

    pub(super) fn host(&self) -> &'r str {
        host_of(&self.login().address)
    }

    pub(super) fn topic(&self) -> &'r str {
        self.record.last_publish.as_ref().map_or("", |last| &last.topic)
    }

    pub(super) fn matches(&self, search: &ListQuery) -> bool {
        let LoginAttempt { user, address, .. } = &self.record.login;
        search.includes([self.client, user.as_deref().unwrap_or_default(), address, self.topic()])
            || (self.problem.is_some() && search.includes([self.user(), &self.login().address]))
    }
}
