//! The driver's side of the archive: each node's store, and the operator who issues its commands.

mod command;
mod file;
mod jobs;
mod operator;
mod query;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use jobs::JobQueue;
pub(crate) use operator::ArchiveOperator;
pub(crate) use store::{FileCopy, SimStore};
