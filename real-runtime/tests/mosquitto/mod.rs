//! `quorate import-mosquitto`, also against a real mosquitto. The guide's test replaces one by a cluster.

mod acl;
mod bridges;
mod client;
mod configuration;
mod database;
mod dynamic_security;
mod lab;
mod tls;
mod unusual_data;
mod version_2_1;
