//! The output formats of benchmark results.

mod chart;
pub(crate) mod html;
pub(crate) mod json;
pub(crate) mod table;
