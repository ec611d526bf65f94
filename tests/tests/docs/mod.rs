//! The commands and claims of the README and the guide.

#[cfg(full_campaign)]
mod dev;
mod guide;
mod readme;
