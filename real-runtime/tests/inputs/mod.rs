//! Tests the sources from which `quorate` reads its configuration and other input.

mod oversized;
