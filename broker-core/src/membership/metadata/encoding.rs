//! The versioned encoding of the metadata.

use super::ClusterMetadata;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::{FormatError, UNMARKED, Versions};
use bytes::Bytes;

/// The format versions of a [`ClusterMetadata`], each with the feature level that introduced it.
const VERSIONS: Versions = Versions(&[
    (UNMARKED, FeatureLevel::FIRST),
    (1, FeatureLevel::OWNED_SESSIONS),
    (2, FeatureLevel::THIRD),
    (WITH_SETTINGS, FeatureLevel::THIRD),
    (WITH_FORMER_ADDRESSES, FeatureLevel::THIRD),
    (WITH_SHARD_KEY, FeatureLevel::THIRD),
]);

/// The format version of a [`ClusterMetadata`] whose settings have been changed.
const WITH_SETTINGS: u8 = 3;
/// The format version of a [`ClusterMetadata`] in which a member's address has changed.
const WITH_FORMER_ADDRESSES: u8 = 4;

/// The version that also holds a shard key other than the whole topic.
const WITH_SHARD_KEY: u8 = 5;

impl ClusterMetadata {
    /// Encodes the metadata for storage or transmission.
    pub fn encode(&self) -> Bytes {
        if self.key_levels > 0 {
            let value = (self, self.level, self.founding_replicas, &self.settings, &self.former_addresses);
            return format::encode_marked(WITH_SHARD_KEY, &(value, self.key_levels));
        }
        if !self.former_addresses.is_empty() {
            let value = (self, self.level, self.founding_replicas, &self.settings, &self.former_addresses);
            return format::encode_marked(WITH_FORMER_ADDRESSES, &value);
        }
        if self.settings.revision() > 0 {
            let value = (self, self.level, self.founding_replicas, &self.settings);
            return format::encode_marked(WITH_SETTINGS, &value);
        }
        if let Some(founding) = self.founding_replicas {
            return format::encode_marked(
                VERSIONS.of(FeatureLevel::MEMBER_CHANGES),
                &(self, self.level, founding),
            );
        }
        match VERSIONS.of(self.level.min(FeatureLevel::VERSIONED_FORMATS)) {
            UNMARKED => format::encode_marked(UNMARKED, self),
            version => format::encode_marked(version, &(self, self.level)),
        }
    }

    /// Decodes the output of `encode`.
    ///
    /// # Errors
    /// If the bytes are malformed, or their format version is not supported.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (version, value) = format::split_marked(bytes)?;
        if !VERSIONS.is_readable_by(FeatureLevel::NEWEST, version) {
            return Err(FormatError::Version(version));
        }
        let metadata = match version {
            UNMARKED => format::exactly(value),
            1 => format::exactly(value).map(|(metadata, level)| ClusterMetadata { level, ..metadata }),
            WITH_SETTINGS => format::exactly(value).map(|(metadata, level, founding_replicas, settings)| {
                ClusterMetadata { level, founding_replicas, settings, ..metadata }
            }),
            WITH_FORMER_ADDRESSES => format::exactly(value).map(
                |(metadata, level, founding_replicas, settings, former_addresses)| ClusterMetadata {
                    level,
                    founding_replicas,
                    settings,
                    former_addresses,
                    ..metadata
                },
            ),
            WITH_SHARD_KEY => format::exactly(value).map(
                |(metadata, level, founding_replicas, settings, former_addresses, key_levels)| {
                    ClusterMetadata {
                        level,
                        founding_replicas,
                        settings,
                        former_addresses,
                        key_levels,
                        ..metadata
                    }
                },
            ),
            _ => format::exactly(value).map(|(metadata, level, founding)| ClusterMetadata {
                level,
                founding_replicas: Some(founding),
                ..metadata
            }),
        };
        metadata.ok_or(FormatError::Malformed)
    }
}
