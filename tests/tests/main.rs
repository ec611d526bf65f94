//! All integration tests, in one binary.

mod architectures;
mod bench;
mod bridges;
mod clients;
mod cluster;
mod cluster_kill9;
mod codec;
mod disks_agree;
mod docs;
mod fixtures;
mod full_disk;
mod kill9;
mod members;
mod owners;
mod parser_fuzz;
mod promised_to_programs;
mod real_scenarios;
mod released_program;
mod replicas;
mod repo;
mod restarts;
mod timeline;
mod torture;
mod upgrade;
mod volume;
