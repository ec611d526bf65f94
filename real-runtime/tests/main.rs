//! Integration tests that run the `quorate` and `bench` programs.

#![cfg(not(madsim))]

mod access;
mod addresses;
mod administration;
mod alerts;
mod balancing;
mod blocked_output;
mod checking;
mod devices;
mod encrypted;
mod events;
mod inputs;
mod invitation;
mod measuring;
mod mosquitto;
mod prepared;
mod protection;
mod proxied;
mod recovery;
mod refusals;
mod scram;
mod serving;
mod support;
mod systemd;
mod watching;
