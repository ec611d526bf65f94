//! The import of CSV files.

use super::start;
use tests::{Client, Cluster, qos1, v5};

#[test]
fn a_spreadsheet_is_imported_once_and_an_invalid_one_not_at_all() {
    let nodes = start(1, "");
    let import = |line: &str| nodes.run(&format!("archive --config 1.toml import {line}"));
    let export = || nodes.succeed("export --config 1.toml");
    let file = "Date;Time;room;°C\r\n31.01.2025;09:00;a;21,50\r\n\
                01.01.2025;09:00;a;-3\r\n31.01.2025;09:00;a;21,50\r\n";
    nodes.write("old.csv", file);
    nodes.write("bad.csv", format!("{file}total;;;40\r\n"));
    let options = "--topic lab/{room} --time-zone +01:00";

    import("old.csv --topic lab/a").assert_error(1, "--time-zone");
    import(&format!("bad.csv {options}")).assert_error(1, "line 5");
    let dry_run = nodes.succeed(&format!("archive import old.csv {options} --dry-run"));
    assert!(dry_run.contains("semicolon") && dry_run.contains("3 readings of 1 topic"), "{dry_run}");
    assert_eq!(export().lines().count(), 1);

    for expected in ["added 3 readings", "added 0 readings to the archive; it already had 3"] {
        let output = import(&format!("old.csv {options}")).assert_success().stdout;
        assert!(output.starts_with(expected) && !output.contains("note"), "{output}");
    }
    assert_eq!(export().matches("2025-01-31T08:00:00.000Z,lab/a,21.50,\n").count(), 2);
    let uncovered = import("old.csv --topic attic --time-zone UTC").assert_success().stdout;
    assert!(uncovered.contains("no filter covers 1 topic"), "{uncovered}");
}

#[test]
fn each_form_of_an_export_gives_back_the_exact_payloads() {
    let source = start(1, "");
    let payloads: [&[u8]; 9] = [
        b"21.50",
        b"+05.30",
        b"21,5",
        b"007",
        b"'=1,=2",
        b" a\r\n\"b\"",
        b"",
        b"\xfb\xff",
        br#"{"time":1.0}"#,
    ];
    let messages = payloads.iter().enumerate().map(|(at, payload)| qos1(&format!("lab/{at}"), payload));
    let mut sensor = Client::when_available(source.address(1), &v5("sensor"));
    sensor.publish_batches(50, messages).expect("the node accepts all readings");
    // The order of different topics within a millisecond is not preserved.
    let exact = |nodes: &Cluster| {
        let csv = nodes.succeed("export --config 1.toml --raw --properties");
        let mut lines = Vec::from_iter(csv.split('\n').map(str::to_owned));
        lines.sort_unstable();
        lines
    };

    let target = start(1, "");
    let forms = [("", ""), ("--raw", "--raw"), ("--excel --semicolon --all-fields", "--time-zone UTC")];
    for (export, import) in forms {
        target.write("all.csv", source.succeed(&format!("export --config 1.toml --properties {export}")));
        target.succeed(&format!("archive --config 1.toml import all.csv {import}"));
        assert_eq!(exact(&target), exact(&source), "{export}");
    }
}
