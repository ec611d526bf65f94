//! The MQTT codec against generated packets, malformed input and other codecs.

mod malformed;
mod oracles;
mod packet_fuzz;
mod roundtrip;
