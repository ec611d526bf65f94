//! Client authentication: anonymous access, or a password file.

mod argon2_memory;
mod gate;
mod generated;
mod hashes;
mod password_cache;
pub mod password_line;
mod passwords;
mod scram;

pub use gate::{AnonymousAuth, PasswordAuth};
pub(crate) use gate::{decision, permissions_under};
pub use generated::new_password;
pub use password_cache::{PasswordCache, PasswordTagCursor, PasswordTagPage};
pub use passwords::{NameError, PasswordFileError, Passwords, check_name};
pub use scram::{Exchange, METHOD as SCRAM, ScramError};
