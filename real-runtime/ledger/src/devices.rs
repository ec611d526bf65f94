//! The account of devices: the true state of each, and the state that each view shows.

use std::collections::BTreeMap;
use std::fmt;

/// The devices of a run, and the views of them. A view is a place where a user looks for a device's state,
/// such as the retained messages of a site, or the last message that a listener has received.
#[derive(Clone, Debug, Default)]
pub struct PresenceLedger {
    states: BTreeMap<String, DeviceState>,
    /// Whether a device is online, by device and view. `None` if the view has no entry for the device.
    shown: BTreeMap<(String, String), Option<bool>>,
    /// The deciding event, by device and view.
    events: BTreeMap<(String, String), PresenceEvent>,
}

/// The true state of a device at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceState {
    /// The device has a connection, and has announced that.
    Connected,
    /// The device has lost its connection without a DISCONNECT, and does not return.
    Dead,
    /// The device keeps trying to connect.
    Trying,
}

/// An event on a device's presence topic below `$SYS`. The greatest event decides the device's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PresenceEvent {
    /// The field `connected_at`, which identifies the connection.
    pub connected_at: u64,
    /// Whether the event reports the end of that connection.
    pub is_disconnected: bool,
}

/// A device whose outcome is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MisreportedDevice {
    /// The name of the device.
    pub device: String,
    /// Its true state.
    pub state: DeviceState,
    /// The view that is wrong, and whether it shows the device as online, if at all. `None` for a device that
    /// cannot connect.
    pub view: Option<(String, Option<bool>)>,
}

impl PresenceLedger {
    /// Records the true state of `device`. A device without a state is not judged.
    pub fn set_state(&mut self, device: &str, state: DeviceState) {
        self.states.insert(device.to_owned(), state);
    }

    /// Records that `view` now shows `device` as online, as offline, or with `None` not at all.
    pub fn show(&mut self, device: &str, view: &str, is_online: Option<bool>) {
        self.shown.insert((device.to_owned(), view.to_owned()), is_online);
    }

    /// Records a presence event that `view` has received, in any order.
    pub fn on_event(&mut self, device: &str, view: &str, event: PresenceEvent) {
        let deciding = self.events.entry((device.to_owned(), view.to_owned())).or_insert(event);
        *deciding = event.max(*deciding);
        let is_online = !deciding.is_disconnected;
        self.show(device, view, Some(is_online));
    }

    /// The number of entries in views that [`PresenceLedger::misreports`] compares with a true state.
    pub fn judged_views(&self) -> usize {
        self.shown.keys().filter(|(device, _)| self.states.contains_key(device)).count()
    }

    /// The devices that cannot connect, and the views that differ from a device's true state.
    pub fn misreports(&self) -> Vec<MisreportedDevice> {
        let trying = self.states.iter().filter(|(_, state)| **state == DeviceState::Trying);
        let trying = trying.map(|(device, state)| MisreportedDevice {
            device: device.clone(),
            state: *state,
            view: None,
        });
        let wrong = self.shown.iter().filter_map(|((device, view), is_online)| {
            let state = *self.states.get(device).filter(|state| **state != DeviceState::Trying)?;
            (*is_online != Some(state == DeviceState::Connected)).then(|| MisreportedDevice {
                device: device.clone(),
                state,
                view: Some((view.clone(), *is_online)),
            })
        });
        trying.chain(wrong).collect()
    }
}

impl MisreportedDevice {
    /// The end of the description of a device that cannot connect.
    pub const TRYING: &str = "keeps trying, but is not connected";
}

impl fmt::Display for MisreportedDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MisreportedDevice { device, state, view } = self;
        let Some((view, is_online)) = view else {
            return write!(f, "device '{device}' {}", MisreportedDevice::TRYING);
        };
        let state = if *state == DeviceState::Dead { "has died" } else { "is connected" };
        let shown = match is_online {
            Some(true) => "shows it as online",
            Some(false) => "shows it as offline",
            None => "does not show it",
        };
        write!(f, "device '{device}' {state}, but {view} {shown}")
    }
}
