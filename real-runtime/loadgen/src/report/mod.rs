//! The output formats of benchmark results.

pub(crate) mod html;
pub(crate) mod json;
pub mod markdown;
pub mod table;
