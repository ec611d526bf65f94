//! Tests of the engine with small machines. They share one executable, so that they build once.

mod engine;
mod faulty_machines;
mod fs;
mod subprocess;
mod timeline;
