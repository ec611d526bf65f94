//! Interoperability with real MQTT clients and bridges.

mod bridge;
mod browser;
mod dashboard;
mod mosquitto;
mod others;
mod paho;
