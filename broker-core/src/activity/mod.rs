//! Records of the activity of devices and topics, for diagnosis.
//!
//! The records are soft state: no client-visible decision depends on them, and they bypass the Raft log.
//! Each node records its own clients. The driver copies the records of devices and of watched topics between
//! the members ([`anti_entropy`]). All times are Unix milliseconds on the recording node's clock.

mod anti_entropy;
mod bounded_table;
mod device_record;
mod devices;
mod diagnosis;
mod silence;
mod topics;

#[cfg(test)]
mod tests;

pub use anti_entropy::{Cursor, InvalidPage};
pub use device_record::{Counts, DeviceRecord, Incident, LastPublish, Login};
pub use devices::Devices;
pub use diagnosis::Problem;
pub use silence::{RULES_MAX, SILENCE_ALERTS_MAX, Silence, SilenceChanges, SilenceRule, SilentTopic};
pub use topics::{Subtree, TopicRecord, Topics, VALUE_BYTES_MAX};

use crate::base::ids::{ConnId, NodeId};

/// The default memory budget of the device records, and that of the topic records.
pub const TABLE_BYTES_MAX: usize = 64 << 20;

/// All activity records of a node.
#[derive(Debug)]
pub struct Activity {
    /// The devices of all members.
    pub devices: Devices,
    /// The topics to which this node's clients have published.
    pub topics: Topics,
    /// The topics of all members that match a silence rule.
    pub silence: Silence,
    /// Distinguishes the runs of this node, whose change numbers are unrelated.
    boot_id: u64,
}

impl Activity {
    /// Creates empty tables of about `table_bytes_max` each. `boot_id` must differ at every start.
    pub fn new(own: NodeId, boot_id: u64, table_bytes_max: usize) -> Self {
        Activity {
            devices: Devices::new(own, table_bytes_max),
            topics: Topics::new(table_bytes_max),
            silence: Silence::new(table_bytes_max / 2),
            boot_id,
        }
    }

    /// Replaces the silence rules. Rules beyond [`RULES_MAX`] are ignored.
    pub fn set_silence_rules(&mut self, rules: Vec<SilenceRule>) {
        if self.silence.set_rules(rules) {
            self.topics.rematch(&mut self.silence);
        }
    }

    /// Records an accepted PUBLISH. `device` is `None` for a bridge.
    #[inline]
    pub(crate) fn on_publish(
        &mut self,
        device: Option<(ConnId, &str)>,
        topic: &str,
        payload: &[u8],
        now_ms: u64,
    ) {
        let topic = self.topics.on_publish(topic, payload, now_ms, &mut self.silence);
        if let Some((conn, client_id)) = device {
            self.devices.on_publish(conn, client_id, topic, now_ms);
        }
    }

    /// Records a bridge's copy of an old retained message. It makes its topic known, but is no sign of life.
    #[cold]
    pub(crate) fn on_copy(&mut self, topic: &str, payload: &[u8], now_ms: u64) {
        self.topics.on_copy(topic, payload, now_ms, &mut self.silence);
    }
}
