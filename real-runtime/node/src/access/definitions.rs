//! Bridges and alert destinations. A replicated definition overrides that of the same name in every member's
//! configuration file.

use super::SettingUpdate;
use super::stored::{decode_silently, encode};
use broker_core::internal::admin::Settings;
use quorate_common::admin_types::v1::access::SettingSource;
use quorate_common::config::BridgeOptions;
use quorate_common::config::definitions::{BridgeDefinition, DestinationDefinition, DestinationOptions};

pub const BRIDGE_PREFIX: &str = "bridge/";
pub const DESTINATION_PREFIX: &str = "alert-destination/";

/// A bridge or a destination that is in effect at a node.
#[derive(Debug)]
pub struct EffectiveDefinition<T> {
    pub name: String,
    /// The options, or the reason why this node cannot decode them.
    pub options: Result<T, String>,
    pub source: SettingSource,
    pub overrides_file: bool,
}

/// The entry that sets or removes the bridge `name`.
pub fn set_bridge(name: &str, definition: Option<&BridgeDefinition>) -> SettingUpdate {
    (format!("{BRIDGE_PREFIX}{name}"), definition.map(encode))
}

/// The entry that sets or removes the destination `name`.
pub fn set_destination(name: &str, definition: Option<&DestinationDefinition>) -> SettingUpdate {
    (format!("{DESTINATION_PREFIX}{name}"), definition.map(encode))
}

/// Whether `settings` define the bridge or alert destination `name`. `prefix` selects which of the two.
pub fn is_replicated(settings: &Settings, prefix: &str, name: &str) -> bool {
    settings.get(&format!("{prefix}{name}")).is_some()
}

/// The bridges in effect: those of the configuration `file`, merged with the replicated ones.
pub fn bridges(file: &[BridgeOptions], settings: &Settings) -> Vec<EffectiveDefinition<BridgeOptions>> {
    let file = file.iter().map(|table| (table.name.as_str(), table)).collect();
    merge(file, settings, BRIDGE_PREFIX, |name, bytes| {
        Some(decode_silently::<BridgeDefinition>(bytes)?.to_options(name))
    })
}

/// The alert destinations in effect: those of the configuration `file`, merged with the replicated ones.
pub fn destinations(
    file: &[DestinationOptions],
    settings: &Settings,
) -> Vec<EffectiveDefinition<DestinationOptions>> {
    let file = file.iter().map(|options| (options.kind().option(), options)).collect();
    merge(file, settings, DESTINATION_PREFIX, |_, bytes| {
        Some(decode_silently::<DestinationDefinition>(bytes)?.to_options())
    })
}

fn merge<T: Clone>(
    mut file: Vec<(&str, &T)>,
    settings: &Settings,
    prefix: &str,
    decode: impl Fn(&str, &[u8]) -> Option<Result<T, String>>,
) -> Vec<EffectiveDefinition<T>> {
    let mut all = Vec::new();
    for (key, value) in settings.with_prefix(prefix) {
        let name = &key[prefix.len()..];
        let overrides_file = file.extract_if(.., |(other, _)| *other == name).count() > 0;
        let options = decode(name, value)
            .unwrap_or_else(|| Err("a newer version has stored it; upgrade this node".to_owned()));
        all.push(EffectiveDefinition {
            name: name.to_owned(),
            options,
            source: SettingSource::Cluster,
            overrides_file,
        });
    }
    all.extend(file.into_iter().map(|(name, options)| EffectiveDefinition {
        name: name.to_owned(),
        options: Ok(options.clone()),
        source: SettingSource::File,
        overrides_file: false,
    }));
    all
}
