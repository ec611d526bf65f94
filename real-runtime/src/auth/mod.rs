//! Client authentication: anonymous access, or a password file.

mod gate;
mod hashes;
mod password_cache;
mod passwords;
mod scram;

pub(crate) use gate::decision;
pub use gate::{Anonymous, PasswordGate};
#[cfg(not(madsim))]
pub(crate) use passwords::check_name;
pub use passwords::{NameError, PasswordFileError, Passwords};
pub use scram::{Exchange, METHOD as SCRAM, ScramError};
