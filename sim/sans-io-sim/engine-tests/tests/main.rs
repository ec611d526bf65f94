//! Tests of the engine with small machines. They share one executable, so that they build once.

mod engine;
mod fs;
mod odd_machines;
mod subprocess;
mod timeline;
