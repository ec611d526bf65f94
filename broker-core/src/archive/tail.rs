//! The latest rows of some topics, from which a state that depends on them is rebuilt.

use super::row::{Row, RowPage};
use std::fmt::Debug;
use std::sync::Arc;

/// The number of rows with which a tail begins, and the factor by which it grows.
const GROWTH: usize = 4;
/// The size at which a tail ends, even if it is not long enough.
const TAIL_BYTES_MAX: usize = 4 << 20;
/// A topic counts as this many bytes of a page, which bounds the transaction.
const TOPIC_BYTES: usize = 1 << 10;

/// Chooses the topics, and the lengths of their tails.
pub trait TailDemand: Debug + Send + Sync {
    /// Whether the tail of `topic` is needed.
    fn selects(&self, topic: &str) -> bool;
    /// Whether the rows before these latest `rows` of `topic` do not matter.
    fn is_satisfied(&self, topic: &str, rows: &[Row]) -> bool;
}

/// A request for one page of tails.
#[derive(Clone, Debug)]
pub struct TailRequest {
    /// The topics and the lengths.
    pub demand: Arc<dyn TailDemand>,
    /// Each tail has at least the rows that have arrived since this time.
    pub since_ms: i64,
    /// The topic with which the previous page has ended.
    pub after: Option<String>,
}

/// Selects the last `rows` rows of a topic, and all since `since_ms`. A store may add earlier rows. Beyond `bytes_max`
/// it omits the earliest ones, but never the last.
#[derive(Clone, Copy, Debug)]
pub struct TailLength {
    /// The number of rows.
    pub rows: usize,
    /// An arrival time.
    pub since_ms: i64,
    /// The sum of [`Row::bytes`].
    pub bytes_max: usize,
}

/// The tails of consecutive topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailPage {
    /// The rows, in the order of their keys.
    pub rows: Vec<Row>,
    /// The last topic that the page covers, unless no topic follows.
    pub next: Option<String>,
}

impl TailRequest {
    /// Assembles the page from a store's sorted `topics`. `read` gets the index of a topic, and returns its last rows
    /// in the order of their keys.
    ///
    /// # Errors
    /// Returns the first error of `read`.
    pub fn page<E>(
        &self,
        topics: &[&str],
        read: &mut dyn FnMut(usize, TailLength) -> Result<Vec<Row>, E>,
    ) -> Result<TailPage, E> {
        let (mut page, mut bytes) = (TailPage::default(), 0);
        let first = topics.partition_point(|topic| Some(*topic) <= self.after.as_deref());
        for (index, topic) in topics.iter().enumerate().skip(first) {
            if !self.demand.selects(topic) {
                continue;
            }
            let mut length = TailLength { rows: GROWTH, since_ms: self.since_ms, bytes_max: TAIL_BYTES_MAX };
            let mut tail = read(index, length)?;
            while tail.len() >= length.rows && !self.demand.is_satisfied(topic, &tail) {
                length.rows = GROWTH * tail.len();
                tail = read(index, length)?;
            }
            bytes += TOPIC_BYTES + tail.iter().map(Row::bytes).sum::<usize>();
            page.rows.append(&mut tail);
            if bytes >= RowPage::BYTES {
                page.next = Some((*topic).to_owned());
                break;
            }
        }
        Ok(page)
    }
}
