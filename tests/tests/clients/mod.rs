//! Interoperability with real MQTT clients and bridges.

#[cfg(full_campaign)]
mod bridge;
#[cfg(full_campaign)]
mod browser;
#[cfg(full_campaign)]
mod dashboard;
mod mosquitto;
#[cfg(full_campaign)]
mod others;
#[cfg(full_campaign)]
mod paho;
