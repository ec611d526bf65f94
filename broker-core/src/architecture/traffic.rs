//! Classifies the traffic between nodes, for measurements.

/// The reason for which bytes cross a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficClass {
    /// Messages, with their acknowledgements and their replication.
    Data,
    /// Sessions and their subscriptions.
    Subscriptions,
    /// Heartbeats, elections, flow control, and the control messages of an overlay.
    Upkeep,
}

impl TrafficClass {
    /// The purpose of the MQTT packet that begins with this byte.
    pub fn of_packet(first_byte: u8) -> Self {
        match first_byte >> 4 {
            // PUBLISH to PUBCOMP.
            3..=7 => TrafficClass::Data,
            // PINGREQ and PINGRESP.
            12 | 13 => TrafficClass::Upkeep,
            _ => TrafficClass::Subscriptions,
        }
    }
}
