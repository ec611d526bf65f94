//! Checks of the source tree itself.

mod compat;
mod import_cycles;
mod profiles;
mod tidy;
