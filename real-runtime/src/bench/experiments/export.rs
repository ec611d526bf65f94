//! Measures the time and memory of `quorate export` on generated databases and archives.
//!
//! The archives have the reference sensor's payload, and are exported with `--all-fields`. In the recorder's
//! database, 100 sensors publish every 5 s.

use super::brokers::{quorate, temp_dir};
use super::{MIB, Options, failed};
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_process::ChildProcess;
use quorate_recorder::archive::{SampleSensors, add_sample};
use quorate_recorder::export::create_sample;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

const SENSORS: u32 = 100;
const READINGS_PER_DAY: u32 = 17_280;
/// The peak memory is read this many rows before the end. They exceed the pipe's capacity, so the process
/// still exists.
const ROWS_AFTER_PEAK: u32 = 5_000;

/// The start of 2027.
const UNTIL_MS: i64 = 1_798_761_600_000;
const ARCHIVES: [(&str, SampleSensors); 3] = [
    ("archive of 100 sensors, every 5 s", SampleSensors { count: 100, interval_ms: 5_000 }),
    ("archive of 100 sensors, every minute", SampleSensors { count: 100, interval_ms: 60_000 }),
    ("archive of 10,000 sensors, every 10 minutes", SampleSensors { count: 10_000, interval_ms: 600_000 }),
];

/// Runs each export on a database of each size.
pub(super) fn run(options: &Options, sizes: &[u32]) -> Result<String, Failure> {
    let mut table =
        header("export", ["stored rows", "bytes a row", "exported rows", "time, ms", "peak memory, MiB"]);
    for &size in sizes {
        let dir = temp_dir()?;
        let database = dir.path().join("readings.db");
        let day = "--since 2027-01-01 --until 2027-01-02";
        let day_rows = size.div_ceil(SENSORS).min(READINGS_PER_DAY);
        let exports = [
            ("all topics", "lab/#".to_owned(), size),
            ("one sensor's day", format!("lab/sensor-0/temperature {day}"), day_rows),
            ("one sensor's day, wildcards", format!("+/sensor-0/# {day}"), day_rows),
            ("one sensor's day, all fields", format!("+/sensor-0/# {day} --all-fields"), day_rows),
        ];
        for (name, arguments, rows) in exports.into_iter().filter(|(name, ..)| options.selects(name)) {
            if !database.exists() {
                create_sample(&database, size)?;
            }
            table += &row(name, measure(options, (&database, size), &arguments, rows)?);
        }
        // A few readings of each sensor say nothing about a year.
        let is_measured =
            |(name, sensors): &(&str, SampleSensors)| options.selects(name) && size / sensors.count >= 100;
        for (name, sensors) in ARCHIVES.into_iter().filter(is_measured) {
            let (path, rows) = (dir.path().join(name), size - size % sensors.count);
            add_sample(&path, sensors, rows, UNTIL_MS)
                .map_err(|error| failed("generate the readings", error))?;
            table += &row(name, measure(options, (&path, rows), "--all-fields", rows)?);
        }
    }
    Ok(format!("{}\n\n{table}", proc_stats::host_description()))
}

/// The cells for an export of `rows` from a file with `size` rows.
fn measure(
    options: &Options,
    (file, size): (&Path, u32),
    arguments: &str,
    rows: u32,
) -> Result<[String; 5], Failure> {
    let (mut times, mut peaks) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        let started = Instant::now();
        let peak = export(file, arguments, rows)?;
        times.push(started.elapsed().as_secs_f64());
        peaks.extend(peak.map(|bytes| bytes as f64));
    }
    let bytes = file.metadata().map_err(|error| failed("measure the file", error))?.len();
    Ok([
        size.to_string(),
        format!("{:.1}", bytes as f64 / f64::from(size)),
        rows.to_string(),
        median_and_range(&times, 1e-3),
        median_and_range(&peaks, MIB),
    ])
}

/// Checks that an export has `rows` rows. Returns its peak memory in bytes, unless it is too short.
fn export(database: &Path, arguments: &str, rows: u32) -> Result<Option<u64>, Failure> {
    let failure = |error: io::Error| failed("run the export", error);
    let mut command = Command::new(quorate()?);
    command.arg("export").arg(database).args(arguments.split(' ')).stdout(Stdio::piped());
    let mut process = ChildProcess::spawn(&mut command).map_err(failure)?;
    let mut output = BufReader::with_capacity(64 << 10, process.take_stdout().expect("stdout is piped"));
    let (mut lines, mut peak) = (0, None);
    while output.skip_until(b'\n').map_err(failure)? > 0 {
        lines += 1;
        if lines + ROWS_AFTER_PEAK == rows {
            peak = Some(proc_stats::peak(process.pid())?);
        }
    }
    let status = process.wait().map_err(failure)?;
    if !status.success() || lines != rows + 1 {
        return Err(Failure::run(format!("the export of {rows} rows ended after {lines} lines ({status})")));
    }
    Ok(peak)
}
