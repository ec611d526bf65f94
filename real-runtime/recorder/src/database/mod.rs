//! The SQLite database.

pub(crate) mod schema;
