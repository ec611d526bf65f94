//! The MQTT 5.0 properties that simulated clients attach to requests.
//!
//! A *request* is a PUBLISH or a will whose topic ends with `/request`. It carries every property that a
//! broker must forward, with values that follow from its [`MessageId`].

use super::{Connect, MessageId, Publish, Version};

impl Publish {
    /// Adds the properties of a request, if the topic names one.
    pub(crate) fn add_request_properties(&mut self) {
        let Some(tag @ MessageId { number, .. }) = self.tag().filter(|_| self.topic.ends_with("/request"))
        else {
            return;
        };
        self.response_topic = Some(format!("response/{tag}").into());
        // Correlation Data is binary, so it need not be valid UTF-8.
        self.correlation = Some([&[0xff, 0][..], &number.to_be_bytes()].concat().into());
        // A name may repeat, and the order must be kept. [MQTT-3.3.2-18] [MQTT-3.1.3-10]
        let user = [("z", tag.to_string()), ("a", String::new()), ("z", "again".to_owned())];
        self.user_properties.extend(user.map(|(name, value)| (name.into(), value.into())));
        self.content_type = Some(format!("text/{tag}").into());
        self.payload_is_utf8 = Some(true);
    }
}

impl Connect {
    /// The will as the PUBLISH that a subscriber must receive, with the Will Properties that a simulated
    /// client sends.
    pub fn will_message(&self) -> Option<Publish> {
        let will = self.will.as_ref()?;
        let (topic, payload) = (will.topic.clone(), will.payload.clone());
        let mut message = Publish {
            qos: will.qos,
            retain: will.retain,
            topic,
            payload,
            expiry_s: will.expiry_s,
            topic_on_wire: true,
            ..Publish::default()
        };
        if self.version == Version::V5 {
            message.add_request_properties();
        }
        Some(message)
    }
}
