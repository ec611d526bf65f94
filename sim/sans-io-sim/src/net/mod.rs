//! The simulated network: links between nodes, and byte streams between clients and nodes.

mod channel;
mod link;
mod mesh;
mod packet_loss;
mod pair;
mod pipe;
mod shared_link;
mod stream;

pub use channel::LinkFaults;
pub use link::{LinkConfig, PeerEvent};
pub use packet_loss::retransmission_delay;
pub use pipe::{PipeSegment, SimPipe, SizedPayload};
pub use shared_link::{PacketOutcome, SharedLink};
pub use stream::{PathFaults, StreamId};

pub(crate) use link::LinkEvent;
pub(crate) use mesh::{LinkDelivery, MeshNetwork, ProcessState};
pub(crate) use packet_loss::LossyChannel;
pub(crate) use stream::{NetPath, SimStream, StreamDirection, StreamPoll};
