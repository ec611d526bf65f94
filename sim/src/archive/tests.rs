//! Tests the simulated store against the contract that the real one fulfils, and its queries.

use super::file::{ArchiveFile, RowCondition, reading};
use super::query::{self, RunningQuery};
use super::store::SimStore;
use crate::history::FaultId;
use crate::scenario::StoreFault;
use broker_core::internal::archive::conformance::{self, TestedStore};
use broker_core::internal::archive::{ArchiveGap, GapReason, QueryChunk, Row, StoreJob, StoreResult};
use sans_io_sim::rng::RngStream;

impl TestedStore for SimStore {
    fn run(&mut self, job: StoreJob) -> StoreResult {
        SimStore::run(self, job)
    }

    fn damage_row(&mut self, id: i64) {
        self.corrupt(RowCondition::Damaged, 1, |row| row.id == id);
    }

    fn hide_row(&mut self, id: i64) {
        self.corrupt(RowCondition::Hidden, 1, |row| row.id == id);
    }

    fn delete_file(&mut self) {
        self.begin_fault(FaultId(0), StoreFault::Vanish);
    }
}

#[test]
fn the_store_fulfils_the_contract() {
    conformance::check(&mut SimStore::new(RngStream::new(1, "store")));
}

#[test]
fn a_query_returns_the_readings_and_gaps_of_its_period() {
    let row = |id: i64| Row {
        topic: format!("a b/{}", id % 2).into(),
        arrived_ms: id,
        id,
        qos: 1,
        retain: false,
        properties: None,
        payload: if id % 2 == 0 { "p1.2|" } else { "" }.into(),
    };
    let (mut file, mut rng) = (ArchiveFile::default(), RngStream::new(1, "query"));
    file.insert((0..40).map(row).collect(), false);
    file.state.gaps = [0, 20].map(|at_ms| ArchiveGap::open(at_ms, at_ms + 1, GapReason::Damaged)).to_vec();
    let (mut running, mut output) = (RunningQuery::start(&file, query::request(0, &(10..30))), Vec::new());
    let warnings = loop {
        match running.next_chunk(&mut rng) {
            QueryChunk::Data(bytes) => output.extend_from_slice(&bytes),
            QueryChunk::End(warnings) => break warnings,
            QueryChunk::Failed(error) => panic!("{error}"),
        }
    };
    assert_eq!(query::decode_readings(&output), Vec::from_iter((10..30).map(|id| reading(&row(id)))));
    assert_eq!(Vec::from_iter(warnings.iter().map(|it| query::decode_gap(it))), [Some(file.state.gaps[1])]);
}
