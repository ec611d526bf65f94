//! Integration tests: seeded campaigns, the `chaos` command and the generated documents.

#![cfg(not(madsim))]

mod campaign;
mod cluster_stories;
mod command;
mod determinism;
mod documents;
mod full_disks;
mod turmoil;
