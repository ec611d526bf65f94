//! The linearizability checker: against two oracles, on long histories, and in a campaign.

mod campaign;
mod differential;
mod histories;
mod scale;
mod verdicts;
