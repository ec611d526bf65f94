//! The `[validation]` section: checks of messages that MQTT leaves to the broker.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "validation";

    /// Optional checks of the messages that clients publish. Give all nodes the same values.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ValidationSection {
        /// Refuse a publish or a will whose topic, response topic, content type or user properties contain
        /// a control character or a Unicode noncharacter, as mosquitto does. One such message blocks a
        /// subscriber that uses libmosquitto. Generated configurations set this option.
        pub refuse_control_characters: bool = false,
    }
}
