//! The replicated state machine: registers with get, put and compare-and-swap.

use sans_io_sim::RequestId;
use std::collections::BTreeMap;

pub(crate) type Key = u8;
/// A key that was never written has the value 0.
pub(crate) type Value = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Get(Key),
    Put(Key, Value),
    Cas { key: Key, from: Value, to: Value },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Value(Value),
    Written,
    /// A compare-and-swap found this value and changed nothing.
    Mismatch(Value),
}

impl Request {
    pub(crate) fn key(&self) -> Key {
        match *self {
            Request::Get(key) | Request::Put(key, _) | Request::Cas { key, .. } => key,
        }
    }

    /// Executes the request on the register of its key.
    pub(crate) fn execute(&self, register: &mut Value) -> Answer {
        match *self {
            Request::Get(_) => Answer::Value(*register),
            Request::Cas { from, .. } if from != *register => Answer::Mismatch(*register),
            Request::Put(_, to) | Request::Cas { to, .. } => {
                *register = to;
                Answer::Written
            }
        }
    }
}

/// The result of applying a prefix of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct KvState {
    pub(crate) values: BTreeMap<Key, Value>,
    /// The answer to every applied write, to deduplicate retries (§8). A production store bounds this
    /// table with client sessions.
    pub(crate) answers: BTreeMap<RequestId, Answer>,
}

impl KvState {
    pub(crate) fn get(&self, key: Key) -> Value {
        self.values.get(&key).copied().unwrap_or(0)
    }

    pub(crate) fn execute(&mut self, id: RequestId, request: Request) -> Answer {
        let answer = request.execute(self.values.entry(request.key()).or_default());
        self.answers.insert(id, answer);
        answer
    }
}
