//! Messages to clients: delivery queues, in-flight windows and send buffers.

pub mod deliver;
pub mod delivery_cursor;
pub(crate) mod delivery_queues;
pub(crate) mod qos0_backlog;
pub mod queue_cache;
pub(crate) mod queue_slice;
pub(crate) mod retained_barrier;
pub mod send_buffer;
pub mod window;
