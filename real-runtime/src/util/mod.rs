//! Building blocks that depend on no other module of this crate.

pub mod address;
pub mod chart;
pub mod clock;
pub mod deadline_timer;
pub(crate) mod escape;
pub(crate) mod mosquitto_conf;
pub(crate) mod tasks;
pub mod text_file;
