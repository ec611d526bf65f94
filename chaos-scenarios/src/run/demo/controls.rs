//! The actions of the page, and the faults that result from them. Both sides share one [`DemoControls`].

use serde::Serialize;

/// The number of nodes on each side. Nodes are indexed from 0, and shown from 1.
pub(super) const NODES: usize = 3;

/// The fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeFault {
    /// The process was ended by SIGKILL. Its data remains.
    Killed,
    /// The process was killed and its data deleted. The node never returns.
    Lost,
    /// The process is suspended by SIGSTOP.
    Paused,
    /// The node's links to the other nodes are blocked. Clients still reach it.
    Partitioned,
}

/// A button of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DemoAction {
    Inject(NodeFault, usize),
    /// Ends every fault except [`NodeFault::Lost`].
    Heal,
    LoggerOff,
    LoggerOn,
    /// Starts again with new clusters.
    Reset,
}

impl DemoAction {
    pub(super) fn all() -> impl Iterator<Item = DemoAction> {
        let faults = [NodeFault::Killed, NodeFault::Lost, NodeFault::Paused, NodeFault::Partitioned];
        let injections = (0..NODES).flat_map(move |node| faults.map(|fault| DemoAction::Inject(fault, node)));
        injections.chain([DemoAction::Heal, DemoAction::LoggerOff, DemoAction::LoggerOn, DemoAction::Reset])
    }

    /// The action's path below `/api/`.
    pub(super) fn path(self) -> String {
        match self {
            DemoAction::Inject(NodeFault::Killed, node) => format!("kill/{}", node + 1),
            DemoAction::Inject(NodeFault::Lost, node) => format!("lose/{}", node + 1),
            DemoAction::Inject(NodeFault::Paused, node) => format!("pause/{}", node + 1),
            DemoAction::Inject(NodeFault::Partitioned, node) => format!("partition/{}", node + 1),
            DemoAction::Heal => "heal".to_owned(),
            DemoAction::LoggerOff => "logger/off".to_owned(),
            DemoAction::LoggerOn => "logger/on".to_owned(),
            DemoAction::Reset => "reset".to_owned(),
        }
    }
}

/// The state that the actions so far have requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DemoControls {
    pub(super) faults: [Option<NodeFault>; NODES],
    pub(super) is_logger_off: bool,
}

impl DemoControls {
    /// The state after `action`.
    ///
    /// # Errors
    /// The reason why the action is impossible now.
    pub(super) fn after(mut self, action: DemoAction) -> Result<Self, &'static str> {
        match action {
            DemoAction::Inject(fault, node) => {
                match (self.faults[node].replace(fault), fault) {
                    (Some(NodeFault::Lost), _) => {
                        return Err("the node is lost for good; reset to start again");
                    }
                    (None, _) | (Some(_), NodeFault::Lost) => {}
                    (Some(NodeFault::Paused | NodeFault::Partitioned), NodeFault::Killed) => {}
                    (Some(_), _) => return Err("the node already has a fault; heal it first"),
                }
                // Without a node, the logger could never observe a loss.
                if self.faults == [Some(NodeFault::Lost); NODES] {
                    return Err("the last node cannot be lost; reset to start again");
                }
            }
            DemoAction::Heal => {
                self.faults = self.faults.map(|fault| fault.filter(|it| *it == NodeFault::Lost));
            }
            DemoAction::LoggerOff => self.is_logger_off = true,
            DemoAction::LoggerOn => self.is_logger_off = false,
            DemoAction::Reset => self = DemoControls::default(),
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::DemoAction::{Heal, Inject, Reset};
    use super::NodeFault::{Killed, Lost, Partitioned, Paused};
    use super::{DemoAction, DemoControls};

    fn after(actions: &[DemoAction]) -> Result<DemoControls, &'static str> {
        actions.iter().try_fold(DemoControls::default(), |controls, action| controls.after(*action))
    }

    #[test]
    fn only_a_reset_brings_a_lost_node_back() {
        let healed = after(&[Inject(Paused, 0), Inject(Lost, 1), Inject(Partitioned, 2), Heal]);
        assert_eq!(healed.map(|controls| controls.faults), Ok([None, Some(Lost), None]));
        assert!(after(&[Inject(Lost, 1), Inject(Killed, 1)]).is_err());
        assert_eq!(after(&[Inject(Lost, 1), Reset]), Ok(DemoControls::default()));
    }

    #[test]
    fn a_fault_is_replaced_only_by_a_worse_fault() {
        assert!(after(&[Inject(Paused, 0), Inject(Killed, 0), Inject(Lost, 0)]).is_ok());
        assert!(after(&[Inject(Killed, 0), Inject(Paused, 0)]).is_err());
    }

    #[test]
    fn the_last_node_cannot_be_lost() {
        assert!(after(&[Inject(Lost, 0), Inject(Lost, 1), Inject(Killed, 2)]).is_ok());
        assert!(after(&[Inject(Lost, 0), Inject(Lost, 1), Inject(Lost, 2)]).is_err());
    }
}
