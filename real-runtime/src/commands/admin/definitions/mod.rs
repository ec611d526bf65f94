//! The commands that define bridges and alert destinations for the whole cluster. They read all files
//! themselves, and send the contents.

pub(super) mod bridges;
pub(super) mod destinations;
mod options;
