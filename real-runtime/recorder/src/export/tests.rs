//! Exports real database files.

mod arrays;
mod devices;
mod excel;
mod files;
mod formats;
mod selection;
mod summaries;
mod times;

use super::{
    ExportRequest, FieldSelection, PreparedExport, TableFormat, TableLayout, TimeRange, create_sample,
};
use crate::archive::{Store, SyncMode};
use broker_core::TopicFilter;
use broker_core::internal::archive::Row;
use jiff::tz::TimeZone;
use rusqlite::{Connection, params};
use std::time::SystemTime;
use tempfile::TempDir;

struct Fixture {
    dir: TempDir,
    request: ExportRequest,
}

impl Fixture {
    /// A sample database, and a request for all of it.
    fn sample(rows: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("readings ?#%41.db");
        create_sample(&database, rows).unwrap();
        let format = TableFormat::Csv { is_for_excel: false, has_semicolons: false };
        let layout = TableLayout {
            format,
            zone: TimeZone::UTC,
            has_arrival_times: false,
            has_properties: false,
            is_raw: false,
            reads_decimal_commas: false,
            text_columns: Vec::new(),
        };
        let range = TimeRange { since_ms: i64::MIN, until_ms: i64::MAX };
        Fixture {
            dir,
            request: ExportRequest {
                database,
                filters: Vec::new(),
                exceptions: Vec::new(),
                range,
                now_ms: i64::MAX,
                every: None,
                is_wide: false,
                fields: FieldSelection::Named(Vec::new()),
                layout,
            },
        }
    }

    fn with_payloads(payloads: &[impl AsRef<[u8]>]) -> Self {
        let fixture = Fixture::sample(0);
        fixture.add(0, payloads);
        fixture
    }

    /// A request for all fields of `payloads`.
    fn with_fields(payloads: &[impl AsRef<[u8]>]) -> Self {
        let mut fixture = Fixture::with_payloads(payloads);
        fixture.request.fields = FieldSelection::All;
        fixture
    }

    /// Adds messages with the topic `lab/sensor-N/temperature`.
    fn add(&self, sensor: u32, payloads: &[impl AsRef<[u8]>]) {
        let mut connection = self.connect();
        let transaction = connection.transaction().unwrap();
        let insert =
            "INSERT INTO messages (topic_id, arrived_ms, qos, retain, payload) VALUES (?, 0, 1, 0, ?)";
        for payload in payloads {
            transaction.execute(insert, params![sensor + 1, payload.as_ref()]).unwrap();
        }
        transaction.commit().unwrap();
    }

    /// Adds messages with their arrival times.
    fn add_at(&self, sensor: u32, messages: &[(i64, impl AsRef<str>)]) {
        let mut connection = self.connect();
        let transaction = connection.transaction().unwrap();
        let insert =
            "INSERT INTO messages (topic_id, arrived_ms, qos, retain, payload) VALUES (?, ?, 1, 0, ?)";
        for (arrived_ms, payload) in messages {
            transaction
                .execute(insert, params![sensor + 1, arrived_ms, payload.as_ref().as_bytes()])
                .unwrap();
        }
        transaction.commit().unwrap();
    }

    /// The same request for an archive that has imported the messages.
    fn archived(&self) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("archive.db");
        let mut store = Store::open(&database, SyncMode::Simulated).unwrap();
        store.upgrade_if(true).unwrap();
        let (mut rows, mut id) = (Vec::new(), 0);
        super::scan_file(&self.request.database, &mut |row| {
            id += 1;
            rows.push(Row { id, ..row });
            Ok(())
        })
        .unwrap();
        rows.chunks(700).for_each(|page| assert!(store.insert(page, false).unwrap() > 0));
        Fixture { dir, request: ExportRequest { database, ..self.request.clone() } }
    }

    fn connect(&self) -> Connection {
        Connection::open(&self.request.database).unwrap()
    }

    fn execute(&self, sql: &str) {
        self.connect().execute_batch(sql).unwrap();
    }

    fn select(&mut self, filters: &str, since: &str, until: &str) {
        self.request.filters =
            filters.split(' ').map(|text| TopicFilter::parse(&text.into()).unwrap()).collect();
        self.request.range =
            TimeRange::parse(Some(since), Some(until), &TimeZone::UTC, SystemTime::UNIX_EPOCH).unwrap();
    }

    /// The output and the warnings.
    fn export(&self) -> (String, String) {
        let mut output = Vec::new();
        let warnings = PreparedExport::prepare(&self.request).unwrap().write(&mut output, false).unwrap();
        (String::from_utf8(output).unwrap(), warnings.join("\n"))
    }

    /// Asserts that one warning contains all of `parts`.
    #[track_caller]
    fn assert_warning(&self, parts: &[&str]) {
        let (_, warnings) = self.export();
        assert!(warnings.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{warnings}");
    }

    fn header(&self) -> String {
        self.export().0.lines().next().unwrap().to_owned()
    }

    fn column(&self, name: &str) -> Vec<String> {
        let (text, _) = self.export();
        let mut reader = csv::Reader::from_reader(text.as_bytes());
        let position = reader.headers().unwrap().iter().position(|header| header == name).expect(name);
        reader.records().map(|record| record.unwrap()[position].to_owned()).collect()
    }
}
