//! Checks of the source tree itself.

mod import_cycles;
mod tidy;
