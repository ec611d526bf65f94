//! Tests the commands of routine operation. `ci/hosts` runs them under systemd.

mod alert_state;
mod backlog_files;
mod backups;
mod node_files;
mod rolling_restart;
mod unattended;
mod wrong_clocks;
