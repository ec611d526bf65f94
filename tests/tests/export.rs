//! Runs `quorate export` on generated databases. The crate `quorate-recorder` tests the rows in detail.

use quorate_recorder::export::create_sample;
use std::fs::File;
use std::process::Stdio;
use tests::{Process, Workdir};

fn with_database(rows: u32) -> Workdir {
    let dir = Workdir::new();
    create_sample(&dir.path("r.db"), rows).expect("the directory is writable");
    dir
}

#[test]
fn arguments_select_the_rows_columns_and_format() {
    let dir = with_database(300);
    let line = "export r.db +/sensor-0/# --since 2026-12-31T19:00:10 --time-zone -05:00 --fields value";
    let csv = dir.succeed(line);
    let start = "time,topic,value,payload,payload_base64\n\
                 2026-12-31T19:00:10.000-05:00,lab/sensor-0/temperature,21.4,";
    assert!(csv.starts_with(start) && csv.lines().count() == 2, "{csv}");
    dir.succeed(&format!("{line} -o out.jsonl"));
    assert!(dir.read("out.jsonl").contains(r#""value":21.4,"payload":{"seq":2,"#));
    dir.run("export r.db --format jsonl --excel").assert_error(2, "only to CSV");
    assert!(dir.run("export r.db other").assert_success().stderr.contains("the export is empty"));
}

#[test]
fn a_closed_pipe_ends_the_export_quietly() {
    let dir = with_database(3_000);
    for format in ["csv", "jsonl"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = dir.command(&format!("export r.db --format {format}"));
        let finished = Process::spawn(command.stdout(writer).stderr(Stdio::piped())).finish();
        assert_eq!(finished.assert_success().stderr, "");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_full_disk_fails_even_a_short_export() {
    let dir = with_database(1);
    for format in ["csv", "jsonl"] {
        dir.run(&format!("export r.db --format {format} -o /dev/full")).assert_error(1, "is incomplete");
    }
}

#[test]
fn standard_output_must_not_be_the_database() {
    let dir = with_database(1);
    let database = File::options().append(true).open(dir.path("r.db")).expect("the database exists");
    let export = Process::spawn(dir.command("export r.db").stdout(database).stderr(Stdio::piped()));
    export.finish().assert_error(2, "belongs to a database");
}

#[test]
fn the_extension_selects_the_format_unless_an_option_does() {
    let dir = with_database(1);
    for name in ["x.xlsx", "x.feather", "x.csv.gz", "x.TSV"] {
        dir.run(&format!("export r.db -o {name}")).assert_error(2, "ends in .csv");
        assert!(!dir.path(name).exists());
    }
    for (arguments, name, start) in [
        ("-o", "x.json", "["),
        ("--json -o", "a", "["),
        ("--format json -o", "b", "["),
        ("--csv -o", "x.xls", "time,"),
    ] {
        dir.succeed(&format!("export r.db {arguments} {name}"));
        assert!(dir.read(name).starts_with(start), "{name}");
    }
}

#[test]
fn an_age_in_m_means_minutes_and_warns() {
    let dir = with_database(1);
    let warnings = |range: &str| dir.run(&format!("export r.db {range}")).stderr;
    assert!(warnings("--since 6m").contains("write 6min for minutes, or 183d for months"));
    assert!(warnings("--since 1d --until 1.5m").contains("--until 1.5m means minutes"));
    for age in ["6min", "1h30m", "6ms"] {
        assert!(!warnings(&format!("--since {age}")).contains("months"), "{age}");
    }
    dir.run("export r.db --since 6m --until 7min").assert_error(2, "must be earlier");
}

#[test]
fn the_options_that_warnings_name_have_their_effect() {
    let dir = with_database(3);
    let payload = r#"{"p":[410,23.5],"t":"21,5","flow":"34.9","version":"1.10"}"#;
    let database = rusqlite::Connection::open(dir.path("r.db")).expect("the database exists");
    database.execute("UPDATE messages SET payload = ?", [payload]).expect("the database is writable");
    let line = "export r.db --all-fields --excel --except +/sensor-0/# --except +/sensor-1/#";
    let warnings = dir.run(line).stderr;
    let mut line = line.to_owned();
    for (option, value) in
        [("--expand-arrays", ""), ("--read-decimal-commas", ""), ("--keep-text", " version")]
    {
        assert!(warnings.contains(option), "{warnings}");
        line.extend([" ", option, value]);
    }
    let csv = dir.succeed(&line);
    let start = "\u{feff}time,topic,flow,p,p.0,p.1,t,version,payload,payload_base64\n\
                 2027-01-01 00:00:00.100,lab/sensor-2/temperature,34.9,\"[410,23.5]\",410,23.5,21.5,'1.10,";
    assert!(csv.starts_with(start) && csv.lines().count() == 2, "{csv}");
}
