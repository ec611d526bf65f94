//! Time and tasks, on tokio and on madsim.

pub mod clock;
pub mod deadline_timer;
pub mod tasks;
