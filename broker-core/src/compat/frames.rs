//! Descriptions of frames, with the names that the released versions use.

use crate::architecture::{federated, ownership};

/// The current start of a description, and its released form.
const RELEASED_NAMES: [(&str, &str); 13] = [
    ("HubPushRetry", "HubPushAgain"),
    ("UnloggedPublish", "Pass"),
    ("UnloggedPush", "PassPush"),
    ("UnloggedAnswer", "Passed"),
    ("DelegateAnswer", "Vouch"),
    ("Filters", "Listens"),
    ("LinkStates", "Links"),
    ("SessionRequest", "Asks"),
    ("SessionResponse", "Answers"),
    ("Chunk of", "Gives"),
    ("ChunkAck", "Has"),
    ("Cancel", "Declines"),
    ("Complete", "Moved"),
];

fn with_released_name(description: String) -> String {
    let mut names = RELEASED_NAMES.iter();
    let renamed =
        names.find_map(|(name, released)| Some([released, description.strip_prefix(name)?].concat()));
    renamed.unwrap_or(description)
}

/// Describes an encoded frame of a replicated cluster. Returns `None` for routine or undecodable frames.
pub fn describe_ownership_frame(bytes: &[u8]) -> Option<String> {
    ownership::describe_frame(bytes).map(with_released_name)
}

/// Describes an encoded frame of a federation, and returns the MQTT packets that the frame carries. Returns
/// `None` for routine or undecodable frames.
pub fn describe_federated_frame(bytes: &[u8]) -> Option<(String, &[u8])> {
    federated::describe_frame(bytes).map(|(description, packets)| (with_released_name(description), packets))
}

#[cfg(test)]
mod tests {
    use super::describe_federated_frame;

    #[test]
    fn a_renamed_frame_keeps_its_released_description() {
        for (frame, name) in [([32, 8, 1], "Has"), ([32, 9, 1], "Declines"), ([32, 11, 3], "Moved")] {
            let (description, _) = describe_federated_frame(&frame).expect("the frame is valid");
            assert!(description.starts_with(name), "{description}");
        }
    }
}
