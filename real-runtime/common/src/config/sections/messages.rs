//! The `[messages]` section: queued and upgraded QoS 0, and arrival times.

use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use broker_core::TopicFilter;
use broker_core::internal::annotation::MessageOptions;
use serde::{Deserialize, Serialize};

section! {
    name = "messages";

    /// Options for subscribers that record readings. Give all nodes the same values.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct MessagesSection {
        /// Topic filters, such as `["lab/#"]`, whose messages are queued for durable sessions even with
        /// QoS 0. These messages are written to disk, and count towards the queue limits.
        pub queue_qos0: Vec<String> = Vec::new(),
        /// Topic filters whose QoS 0 messages are delivered as if they had been published with QoS 1: they
        /// are queued, and repeated until a subscriber with QoS 1 or 2 acknowledges them. MQTT does not allow
        /// this.
        pub upgrade_qos0: Vec<String> = Vec::new(),
        /// Send MQTT 5.0 subscribers the user property `quorate-arrived-ms`: the time at which the
        /// message reached the broker, in milliseconds since 1970.
        pub arrival_property: bool = false,
    }
}

impl MessagesSection {
    /// The options for the core.
    ///
    /// # Panics
    /// If the section has not been validated.
    pub fn options(&self) -> MessageOptions {
        let mut options = MessageOptions::default();
        let parse = |text: &String| parse_filter(text).expect("the section is valid");
        options.queue_qos0 = self.queue_qos0.iter().map(parse).collect();
        options.upgrade_qos0 = self.upgrade_qos0.iter().map(parse).collect();
        options.arrival_property = self.arrival_property;
        options
    }

    /// Validates the section.
    pub(in crate::config) fn check(&self) -> Result<(), InvalidOption> {
        for (key, texts) in
            [("messages.queue_qos0", &self.queue_qos0), ("messages.upgrade_qos0", &self.upgrade_qos0)]
        {
            for text in texts {
                parse_filter(text)
                    .map_err(|why| invalid(key, format!("`{key}` has the invalid filter {text:?}: {why}")))?;
            }
        }
        Ok(())
    }
}

fn parse_filter(text: &str) -> Result<TopicFilter, String> {
    match TopicFilter::parse(&text.into()) {
        Ok(filter) if filter.share().is_some() => Err("omit `$share/NAME/`".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}
