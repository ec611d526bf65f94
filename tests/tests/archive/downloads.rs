//! A download is complete, or says that it is not.

use super::{publish, start};
use ::http::{Request, Version};
use tests::http::{self, MockServer};
use tests::{Client, ConnectExt as _, Workdir, v5};

#[test]
fn every_format_reports_a_gap_and_http_1_0_is_refused() {
    let nodes = start(1, "archive.size_max_mib = 1\nmonitoring.listen = ['{http}']");
    // The logger takes the readings that the full archive cannot.
    Client::connect(nodes.address(1), v5("logger").durable()).subscribe_and_leave("lab/#");
    publish(&nodes, 1, 0..3_000, 1_000);
    for file in ["all.csv", "all.json", "all.jsonl", "all.db"] {
        let export = nodes.run(&format!("export --config 1.toml lab/# other/# -o {file}")).assert_success();
        for warning in ["disk budget, so messages from", "no recorded topic matches the filter \"other/#\""] {
            assert!(export.stderr.contains(warning), "{file}: {}", export.stderr);
        }
    }
    for route in ["readings", "database"] {
        let request = Request::get(format!("/api/v1/archive/{route}")).version(Version::HTTP_10);
        let body = http::send(nodes.http_address(1), request, "").text();
        assert!(body.contains("proxy_http_version 1.1"), "{route}: {}", body.len());
    }
}

/// A proxy that removes the trailer of a download, and answers the request for its gaps like this.
fn proxy(status: u16, gaps: &'static str) -> MockServer {
    MockServer::start(move |path| match path.split('?').next() {
        Some("/api/v1/archive/readings") => (200, "time,topic\n".to_owned()),
        Some("/api/v1/archive/gaps") => (status, gaps.to_owned()),
        _ => (200, "{}".to_owned()),
    })
}

#[test]
fn without_a_trailer_the_export_asks_for_the_gaps() {
    let dir = Workdir::new();
    let export =
        |proxy: &MockServer, options: &str| dir.run(&format!("export --url {} {options}", proxy.url()));
    let gaps = r#"{"gaps":[{"from_ms":0,"to_ms":1000,"reason":"disk_budget","is_final":true}]}"#;
    let stderr = export(&proxy(200, gaps), "-o a.csv").assert_success().stderr;
    assert!(stderr.contains("disk budget, so messages from 1970-01-01T00:00:00.000Z"), "{stderr}");

    let dead_node = proxy(502, "Bad Gateway");
    export(&dead_node, "-o b.csv").assert_error(1, "cannot confirm that the export is complete");
    assert!(!dir.path("b.csv").exists());
    let stderr = export(&dead_node, "-o b.csv --partial").assert_success().stderr;
    assert!(stderr.contains("cannot check the export for gaps"), "{stderr}");
}
