//! Levels: what a program can read and write, and what the members of a cluster have agreed to use.
//!
//! A cluster is upgraded while it serves, so its members run different versions for a while.
//! Formats and decisions of the replicated machine that are new belong to a level, and are used
//! when the cluster has reached it: when every member can.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A level. Each one includes those below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(u16);

impl Level {
    /// What commit 9b8caab reads, writes and decides. Its programs know no levels and cannot say
    /// so.
    pub const FIRST: Level = Level(1);
    /// Sessions belong to the user who made them; every stored and sent type has a version of its
    /// own.
    pub const OWNED_SESSIONS: Level = Level(2);
    /// The replica count can change, shards know the read rules of shared subscribers, and members
    /// exchange their cluster identity, disk space and status.
    pub(crate) const THIRD: Level = Level(3);
    /// The highest level of this program.
    pub const NEWEST: Level = Level::THIRD;

    /// The level with this number.
    pub const fn new(number: u16) -> Self {
        Level(number)
    }

    /// Its number, from 1.
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl Default for Level {
    /// The level of whoever says nothing of levels.
    fn default() -> Self {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
