//! `quorate import-mosquitto`, also against a real mosquitto. The guide's test replaces one by a cluster.

mod acl;
mod client;
mod configuration;
mod database;
mod lab;
mod tls;
