//! Lets a subscriber take the retained messages of a subscription at its own pace.
//!
//! A subscription can match more retained messages than a queue holds. So they raise the connection's queue
//! limits until its backlog has shrunk, and neither they nor the live messages behind them are dropped. The
//! retained limits cap that credit, which bounds a client that subscribes repeatedly without reading.

/// The messages and bytes by which a connection may exceed its queue limits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RetainedCredit {
    pub(crate) messages: usize,
    pub(crate) bytes: u64,
}

impl RetainedCredit {
    pub(crate) const NONE: Self = RetainedCredit { messages: 0, bytes: 0 };
}
