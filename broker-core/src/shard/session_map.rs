//! A copy-on-write map of per-session state. Values can be large, so each is reference-counted
//! separately: while a snapshot shares the map, a change clones the value of only one session.

use super::session_totals::{SessionTotals, TotalsCache};
use crate::base::ids::SessionId;
use crate::base::shared_map::{Iter, MapCursor, PointerKind as _, RcPointer, SharedMap};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Index;
use std::rc::Rc;

/// A value per session, ordered by session ID (`SessionId`).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent, bound(deserialize = "T: Clone + Deserialize<'de>"))]
pub(super) struct SessionMap<T>(SharedMap<SessionId, Rc<T>>, #[serde(skip)] TotalsCache);

impl<T> SessionMap<T> {
    pub(super) fn get(&self, session: &SessionId) -> Option<&T> {
        self.0.get(session).map(|value| &**value)
    }

    pub(super) fn contains_key(&self, session: &SessionId) -> bool {
        self.0.contains_key(session)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&SessionId, &T)> {
        self.0.iter().map(|(session, value)| (session, &**value))
    }

    /// The sessions from `first` on.
    pub(super) fn iter_from(&self, first: SessionId) -> impl Iterator<Item = (&SessionId, &T)> {
        self.0.iter_from(move |session| session.cmp(&first)).map(|(session, value)| (session, &**value))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().map(|value| &**value)
    }

    /// Returns a cursor over the current contents, unaffected by later changes.
    pub(super) fn walk(&self) -> MapCursor<SessionId, Rc<T>> {
        self.0.walk()
    }
}

impl<T> SessionMap<T>
where
    SessionTotals: for<'t> From<&'t T>,
{
    /// The sum over all sessions. It reads only those near a session that has changed since the last call.
    pub(super) fn totals(&self) -> SessionTotals {
        self.1.total(|first| self.iter_from(first).map(|(session, value)| (*session, value.into())))
    }

    /// The sessions whose figures are wanted, and some that are near them. `is_wanted` must also hold for a sum.
    pub(super) fn near(
        &self,
        is_wanted: fn(&SessionTotals) -> bool,
    ) -> impl Iterator<Item = (&SessionId, &T)> {
        self.totals();
        self.1.ranges(is_wanted).into_iter().flat_map(|(first, count)| self.iter_from(first).take(count))
    }
}

impl<T: Clone> SessionMap<T> {
    pub(super) fn get_mut(&mut self, session: &SessionId) -> Option<&mut T> {
        self.1.invalidate(*session);
        self.0.get_mut(session).map(RcPointer::make_mut)
    }

    pub(super) fn get_or_insert_with(&mut self, session: SessionId, make: impl FnOnce() -> T) -> &mut T {
        self.1.invalidate(session);
        Rc::make_mut(self.0.get_or_insert_with(&session, || Rc::new(make())))
    }

    pub(super) fn insert(&mut self, session: SessionId, value: T) {
        self.1.invalidate(session);
        self.0.insert(session, Rc::new(value));
    }

    pub(super) fn remove(&mut self, session: &SessionId) -> Option<T> {
        self.1.invalidate(*session);
        self.0.remove(session).map(Rc::unwrap_or_clone)
    }
}

impl<T> Default for SessionMap<T> {
    fn default() -> Self {
        SessionMap(SharedMap::new(), TotalsCache::default())
    }
}

impl<T> Index<&SessionId> for SessionMap<T> {
    type Output = T;

    fn index(&self, session: &SessionId) -> &T {
        self.get(session).expect("the session is in the map")
    }
}

impl<T: fmt::Debug> fmt::Debug for SessionMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Allows iterating in `for` loops.
impl<'s, T> IntoIterator for &'s SessionMap<T> {
    type Item = (&'s SessionId, &'s Rc<T>);
    type IntoIter = Iter<'s, SessionId, Rc<T>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
