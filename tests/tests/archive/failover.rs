//! Queries that continue at another copy.

use super::copies::file_of;
use super::{await_copies, exported, publish, start};
use std::fs;
use std::io::{Read as _, Write as _};
use tests::dial;

#[test]
fn an_export_that_meets_damage_near_its_end_is_whole() {
    let mut nodes = start(3, "");
    publish(&nodes, 1, 0..19_990, 100);
    // A query seals the waiting rows. The last ones are too few for that, so their text stays in the file.
    assert_eq!(exported(&nodes, 2).len(), 19_990);
    publish(&nodes, 1, 19_990..20_000, 100);
    await_copies(&nodes, 1, 3, 20_000);
    let file = file_of(&nodes, 2);
    nodes.stop(2);
    let mut bytes = fs::read(&file).unwrap();
    // Free pages can have old copies of the reading.
    while let Some(reading) = bytes.windows(6).position(|window| window == b"19990 ") {
        bytes[reading] = b'9';
    }
    fs::write(&file, bytes).unwrap();
    nodes.start_nodes(&[2]);

    assert_eq!(exported(&nodes, 2), Vec::from_iter(0..20_000));
    nodes.process(2).await_output("does not match its checksum");
    await_copies(&nodes, 1, 3, 20_000);
}

#[test]
fn a_busy_node_forwards_a_query() {
    let nodes = start(3, "archive.queries_max = 1\nmonitoring.listen = ['{http}']");
    publish(&nodes, 1, 0..600, 50_000);
    await_copies(&nodes, 1, 3, 600);
    let address = nodes.http_address(1);
    let mut stalled = dial(address);
    write!(stalled, "GET /api/v1/archive/readings?raw HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    stalled.read_exact(&mut [0; 1_000]).unwrap();
    assert_eq!(exported(&nodes, 1), Vec::from_iter(0..600));
}
