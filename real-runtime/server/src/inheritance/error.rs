//! Errors in collecting and decoding the secrets and settings for a joining node.

use quorate_common::error::Failure;
use quorate_common::version::OUTDATED_CLUSTER;
use std::error::Error;
use std::path::{Path, PathBuf};

/// The error returned when the secrets and settings for a joining node (the join bundle) cannot be
/// collected or decoded.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// A file cannot be read, or its content is malformed.
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: Box<dyn Error> },
    /// The member's configuration file has become invalid since startup.
    #[error("{0}")]
    Config(Failure),
    /// The member's configuration file has lost all its access rules since startup.
    #[error(
        "{0} no longer has access rules, so the new member would allow everything; restore the rules, or \
         restart this node"
    )]
    RulesRemoved(PathBuf),
    #[error("cannot encode the settings: {0}")]
    EncodeToml(toml::ser::Error),
    /// The member's release sends no settings.
    #[error("{}", OUTDATED_CLUSTER)]
    OutdatedMember,
    #[error("invalid JSON in the settings: {0}")]
    Json(serde_json::Error),
}

impl BundleError {
    pub(crate) fn read(path: &Path, source: impl Error + 'static) -> Self {
        BundleError::Read { path: path.to_owned(), source: Box::new(source) }
    }
}
