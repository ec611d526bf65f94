//! Tests the sources from which `quorate` reads its configuration and other input.

mod environment;
mod oversized;
