//! The commands and claims of the README and the guide.

mod dev;
mod guide;
mod readme;
