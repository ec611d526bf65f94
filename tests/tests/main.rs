//! All integration tests, in one binary.
//!
//! `cargo test` runs a few tests of each kind. `QUORATE_CAMPAIGN=full cargo test` adds the others.

mod archive;
mod check_command;
mod clients;
mod cluster;
mod cluster_kill9;
mod codec;
mod docs;
mod export;
mod fixtures;
mod kill9;
mod outdated_members;
mod parser_fuzz;
mod promised_to_programs;
mod repo;
mod serving;
mod tls;
mod upgrade;

#[cfg(full_campaign)]
mod access;
#[cfg(full_campaign)]
mod addresses;
#[cfg(full_campaign)]
mod administration;
#[cfg(full_campaign)]
mod alerts;
#[cfg(full_campaign)]
mod architectures;
#[cfg(full_campaign)]
mod balancing;
#[cfg(full_campaign)]
mod bench;
#[cfg(full_campaign)]
mod bench_experiments;
#[cfg(full_campaign)]
mod blocked_output;
#[cfg(full_campaign)]
mod bridges;
#[cfg(full_campaign)]
mod demo;
#[cfg(full_campaign)]
mod devices;
#[cfg(full_campaign)]
mod disks_agree;
#[cfg(full_campaign)]
mod extensions;
#[cfg(full_campaign)]
mod first_commands;
#[cfg(full_campaign)]
mod full_disk;
#[cfg(full_campaign)]
mod inputs;
#[cfg(full_campaign)]
mod invitation;
#[cfg(full_campaign)]
mod members;
#[cfg(full_campaign)]
mod monitoring;
#[cfg(full_campaign)]
mod mosquitto;
#[cfg(full_campaign)]
mod operating;
#[cfg(full_campaign)]
mod owners;
#[cfg(full_campaign)]
mod power_cuts;
#[cfg(full_campaign)]
mod prepared;
#[cfg(full_campaign)]
mod protection;
#[cfg(full_campaign)]
mod proxy_protocol;
#[cfg(full_campaign)]
mod real_scenarios;
#[cfg(full_campaign)]
mod record;
#[cfg(full_campaign)]
mod recorder;
#[cfg(full_campaign)]
mod recovery;
#[cfg(full_campaign)]
mod refusals;
#[cfg(full_campaign)]
mod rejoin;
#[cfg(full_campaign)]
mod replicas;
#[cfg(full_campaign)]
mod restarts;
#[cfg(full_campaign)]
mod scram;
#[cfg(full_campaign)]
mod systemd;
#[cfg(full_campaign)]
mod timeline;
#[cfg(full_campaign)]
mod torture;
#[cfg(full_campaign)]
mod volume;
