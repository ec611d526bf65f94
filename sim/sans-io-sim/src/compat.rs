//! Former names of public items. They remain for programs that were written against them.

pub use crate::campaign::FaultClass as Trouble;
pub use crate::machine::{Event as What, Violation as Because};
pub use crate::world::StopReason as Down;

use crate::campaign::{Campaign, FaultClass};
use crate::fault::{Active, LinkFaults, NodeFaults};
use crate::host::Node;
use crate::machine::{Io, Machine};
use crate::time::Duration;
use std::fmt;

pub(crate) mod parts {
    pub use crate::{search as parallel, search as shrink, timeline};
}

impl<M: Machine> Campaign<M> {
    /// The former name of [`Campaign::fault_period`].
    #[doc(hidden)]
    #[must_use]
    pub fn lasting(self, length: Duration) -> Self {
        self.fault_period(length)
    }

    /// The former name of [`Campaign::fault_classes`].
    #[doc(hidden)]
    #[must_use]
    pub fn troubles(self, troubles: &[FaultClass]) -> Self {
        self.fault_classes(troubles)
    }
}

impl Active {
    /// The former name of [`Active::link_faults`].
    #[doc(hidden)]
    pub fn weather(&self, from: Node, to: Node) -> LinkFaults {
        self.link_faults(from, to)
    }

    /// The former name of [`Active::node_faults`].
    #[doc(hidden)]
    pub fn ground(&self, node: Node) -> NodeFaults {
        self.node_faults(node)
    }
}

impl<M: Machine> Io<'_, M> {
    /// The former name of [`Io::log`].
    #[doc(hidden)]
    pub fn tell(&mut self, words: impl fmt::Display) {
        self.log(words);
    }
}
