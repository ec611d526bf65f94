//! Errors in collecting and decoding the secrets and settings for a joining node.

use quorate_common::error::Failure;
use quorate_common::version::OUTDATED_CLUSTER;
use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};

/// The error returned when the secrets and settings for a joining node (the join bundle) cannot be
/// collected or decoded.
#[derive(Debug)]
pub enum BundleError {
    /// A file cannot be read, or its content is malformed.
    Read {
        path: PathBuf,
        source: Box<dyn Error>,
    },
    /// The member's configuration file has become invalid since startup.
    Config(Failure),
    /// The member's configuration file has lost all its access rules since startup.
    RulesRemoved(PathBuf),
    EncodeToml(toml::ser::Error),
    /// The member's release sends no settings.
    OutdatedMember,
    Json(serde_json::Error),
}

impl BundleError {
    pub(crate) fn read(path: &Path, source: impl Error + 'static) -> Self {
        BundleError::Read { path: path.to_owned(), source: Box::new(source) }
    }
}

impl fmt::Display for BundleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { path, source } => write!(f, "cannot read {}: {source}", path.display()),
            Self::Config(failure) => failure.fmt(f),
            Self::RulesRemoved(path) => write!(
                f,
                "{} no longer has access rules, so the new member would allow everything; restore the rules, \
                 or restart this node",
                path.display()
            ),
            Self::EncodeToml(error) => write!(f, "cannot encode the settings: {error}"),
            Self::OutdatedMember => f.write_str(OUTDATED_CLUSTER),
            Self::Json(error) => write!(f, "invalid JSON in the settings: {error}"),
        }
    }
}

impl Error for BundleError {}
