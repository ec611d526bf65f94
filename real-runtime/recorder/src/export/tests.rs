//! Exports real database files.

mod files;
mod formats;
mod selection;

use super::{Export, Fields, Format, Layout, Request, TimeRange, create_sample};
use broker_core::TopicFilter;
use jiff::tz::TimeZone;
use rusqlite::{Connection, params};
use std::time::SystemTime;
use tempfile::TempDir;

struct Fixture {
    dir: TempDir,
    request: Request,
}

impl Fixture {
    /// A sample database, and a request for all of it.
    fn sample(rows: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("readings ?#%41.db");
        create_sample(&database, rows).unwrap();
        let format = Format::Csv { has_bom: false, has_semicolons: false };
        let layout = Layout { format, zone: TimeZone::UTC, has_properties: false, is_raw: false };
        let range = TimeRange { since_ms: i64::MIN, until_ms: i64::MAX };
        Fixture {
            dir,
            request: Request {
                database,
                filters: Vec::new(),
                range,
                fields: Fields::Named(Vec::new()),
                layout,
            },
        }
    }

    fn with_payloads(payloads: &[impl AsRef<[u8]>]) -> Self {
        let fixture = Fixture::sample(0);
        let connection = fixture.connect();
        let insert =
            "INSERT INTO messages (topic_id, arrived_ms, qos, retain, payload) VALUES (1, 0, 1, 0, ?)";
        for payload in payloads {
            connection.execute(insert, params![payload.as_ref()]).unwrap();
        }
        fixture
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
        let warnings = Export::prepare(&self.request).unwrap().write(&mut output, false).unwrap();
        (String::from_utf8(output).unwrap(), warnings.join("\n"))
    }

    fn column(&self, name: &str) -> Vec<String> {
        let (text, _) = self.export();
        let mut reader = csv::Reader::from_reader(text.as_bytes());
        let position = reader.headers().unwrap().iter().position(|header| header == name).expect(name);
        reader.records().map(|record| record.unwrap()[position].to_owned()).collect()
    }
}
