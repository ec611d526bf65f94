//! Turns each message into the cells of a row, and notes every value that could mislead.

use super::conversion::ValueConversion;
use super::error::ExportError;
use super::fields::{ExtractedFields, FieldColumns, FieldSelection};
use super::findings::{ExportWarning, ExportWarnings, SHEET_ROWS_MAX};
use super::payload::{self, DecodedPayload};
use super::scan::Message;
use super::table::{Table, TableFormat, TableLayout};
use super::{discovery, spreadsheet};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_samples::cell::Cell;
use quorate_samples::{senml, text};
use std::borrow::Cow;

const FIRST_COLUMNS: &[&str] = &["time", "topic"];
const PAYLOAD_COLUMNS: &[&str] = &["payload", "payload_base64"];
const PROPERTY_COLUMNS: &[&str] = &["qos", "retain", "properties", "arrived"];

pub(super) struct RowBuilder<'a> {
    layout: &'a TableLayout,
    fields: &'a FieldSelection,
    pub(super) columns: FieldColumns,
    /// Whether the discovery has found more fields than there are columns.
    has_omitted_fields: bool,
    pub(super) findings: ExportWarnings,
    /// The rows so far, including the header.
    pub(super) rows: u64,
    /// For each topic that has had a row, whether its name needs no protection from spreadsheets.
    is_safe_topic: Vec<Option<bool>>,
}

impl<'a> RowBuilder<'a> {
    pub(super) fn new(
        layout: &'a TableLayout,
        fields: &'a FieldSelection,
        columns: FieldColumns,
        has_omitted_fields: bool,
        topics: usize,
    ) -> Self {
        let findings = ExportWarnings::new(topics, columns.names().len());
        RowBuilder {
            layout,
            fields,
            columns,
            has_omitted_fields,
            findings,
            rows: 1,
            is_safe_topic: vec![None; topics],
        }
    }

    /// The names of all columns.
    pub(super) fn names(&self) -> Vec<String> {
        // With arrival times in the column `time`, the last property would repeat them.
        let properties =
            &PROPERTY_COLUMNS[..PROPERTY_COLUMNS.len() - usize::from(self.layout.has_arrival_times)];
        let reserved = [FIRST_COLUMNS, PAYLOAD_COLUMNS, properties, &[""]].concat();
        // A name that has the prefix already gets it again, so that all names stay distinct.
        let fields = self.columns.names().iter().map(|name| {
            match reserved.contains(&name.trim_start_matches("payload.")) {
                true => format!("payload.{name}"),
                false => name.clone(),
            }
        });
        let last = PAYLOAD_COLUMNS.iter().chain(if self.layout.has_properties { properties } else { &[] });
        FIRST_COLUMNS
            .iter()
            .map(ToString::to_string)
            .chain(fields)
            .chain(last.map(ToString::to_string))
            .collect()
    }

    /// Forgets the rows so far, before the same ones are written again.
    pub(super) fn restart(&mut self) {
        (self.findings, self.rows) =
            (ExportWarnings::new(self.is_safe_topic.len(), self.columns.names().len()), 1);
    }

    pub(super) fn write(
        &mut self,
        message: &Message<'_>,
        payload: &DecodedPayload<'_>,
        table: &mut dyn Table,
    ) -> Result<(), ExportError> {
        let cell = payload.cell();
        let has_fields = !matches!(self.fields, FieldSelection::Named(names) if names.is_empty());
        let json = if has_fields { self.read_json(message, &cell) } else { None };
        let pack = json.as_deref().and_then(senml::resolve);
        let ExtractedFields { cells, conflict } =
            self.columns.extract(json.as_deref().into_iter().chain(pack.as_ref().map(|pack| &*pack.json)));
        if let Some(name) = conflict {
            self.findings.add_cell(
                ExportWarning::ConflictingValues,
                message,
                &name,
                json.as_deref().unwrap_or_default(),
            );
        }
        if let Some(json) = &json {
            self.check_columns(message, json, &cells, pack.as_ref());
        }
        let is_typed_json = !self.layout.is_raw
            && matches!(self.layout.format, TableFormat::JsonArray | TableFormat::JsonLines);
        if is_typed_json
            && !has_fields
            && matches!(&cell, Cell::Text(text) if payload::resembles_json(text.as_bytes()))
        {
            self.findings.add(ExportWarning::JsonAsString, message, message.payload);
        }

        if let Some(ambiguous) = table.push_time(message.time_ms)? {
            self.findings.add(ExportWarning::RepeatedTime, message, ambiguous.as_bytes());
        }
        let topic = message.topic;
        let is_safe = *self.is_safe_topic[message.topic_index]
            .get_or_insert_with(|| spreadsheet::protect_text(topic) == topic);
        self.push(message, &if is_safe { Cell::SafeText(topic) } else { Cell::Text(topic.into()) }, table);
        for (index, cell) in cells.iter().enumerate() {
            let converted = self.convert(message, Some(index), cell);
            self.push(message, converted.as_ref().unwrap_or(cell), table);
        }
        self.write_payload(message, payload, &cell, table);
        if self.layout.has_properties {
            self.push(message, &Cell::Number(message.reading.qos.to_string().into()), table);
            self.push(
                message,
                &Cell::Json(if message.reading.retain { "true" } else { "false" }.into()),
                table,
            );
            self.push(message, &message.reading.properties.map_or(Cell::Missing, Cell::from_payload), table);
            if !self.layout.has_arrival_times {
                table.push_time(message.reading.key.0)?;
            }
        }
        self.rows += 1;
        if self.layout.is_for_spreadsheet() && self.rows > SHEET_ROWS_MAX {
            self.findings.add(ExportWarning::ExcessRow, message, message.payload);
        }
        table.end_row()
    }

    fn push(&mut self, message: &Message<'_>, cell: &Cell<'_>, table: &mut dyn Table) {
        if let Some(too_long) = table.push(cell) {
            self.findings.add(ExportWarning::LongCell, message, too_long.as_bytes());
        }
    }

    fn read_json<'c>(&mut self, message: &Message<'_>, cell: &'c Cell<'_>) -> Option<Cow<'c, str>> {
        let json = text::json(cell);
        let bytes = cell.text().map_or(message.payload, str::as_bytes);
        if matches!(json, Some(Cow::Owned(_))) {
            self.findings.add(ExportWarning::LenientJson, message, bytes);
        }
        if json.is_none() && payload::resembles_json(bytes) {
            self.findings.add(ExportWarning::UnreadableJson, message, bytes);
        } else if !bytes.is_empty() {
            self.findings.json_payloads[message.topic_index].add(json.is_some(), message, bytes);
        }
        json
    }

    /// Notes the values of a payload that lack a column, although all fields were requested.
    fn check_columns(
        &mut self,
        message: &Message<'_>,
        json: &str,
        cells: &[Cell<'_>],
        pack: Option<&senml::SenmlPack>,
    ) {
        let has_elements = matches!(self.fields, FieldSelection::AllWithElements);
        if self.has_omitted_fields {
            let names = discovery::field_names(json, has_elements);
            if !names.is_some_and(|names| names.iter().all(|name| self.columns.contains(name))) {
                self.findings.add(ExportWarning::OmittedFields, message, json.as_bytes());
            }
        }
        if matches!(self.fields, FieldSelection::All) && pack.is_none() {
            let values = cells.iter().filter(|cell| matches!(cell, Cell::Json(_))).filter_map(Cell::text);
            let is_filled_array =
                |json: &&str| json.strip_prefix('[').is_some_and(|rest| rest.trim_start() != "]");
            if let Some(array) = [json].into_iter().chain(values).find(is_filled_array) {
                self.findings.add(ExportWarning::Array, message, array.as_bytes());
            }
        }
        let repeated =
            pack.and_then(|pack| pack.repeated_names.iter().find(|name| self.columns.contains(name)));
        if let Some(name) = repeated {
            self.findings.add(ExportWarning::RepeatedMeasurement, message, name.as_bytes());
        }
    }

    /// Writes the columns `payload` and `payload_base64`.
    fn write_payload(
        &mut self,
        message: &Message<'_>,
        payload: &DecodedPayload<'_>,
        cell: &Cell<'_>,
        table: &mut dyn Table,
    ) {
        let is_repaired = payload.repaired.is_some();
        let finding = match payload.text {
            None if !is_repaired => Some(ExportWarning::Binary),
            None if self.layout.is_raw => Some(ExportWarning::UnrepairedInRaw),
            _ if self.layout.is_raw => None,
            _ if is_repaired => Some(ExportWarning::Repaired),
            text => text.is_some_and(|text| cell.may_misrepresent(text)).then_some(ExportWarning::Normalized),
        };
        if let Some(finding) = finding {
            self.findings.add(finding, message, message.payload);
        }
        if *cell == Cell::Missing {
            // In a topic of binary readings, the few that resemble numbers are misread.
            self.findings.numeric_payloads[message.topic_index].add(false, message, message.payload);
        }
        let converted = self.convert(message, None, cell);
        let exact = payload.text.map_or(Cell::Missing, |text| Cell::Text(text.into()));
        let cell = if self.layout.is_raw { &exact } else { converted.as_ref().unwrap_or(cell) };
        self.push(message, cell, table);
        let needs_bytes = finding.is_some()
            || converted.is_some() && payload.text.is_some_and(|text| cell.may_misrepresent(text));
        let bytes =
            if needs_bytes { Cell::Text(STANDARD.encode(message.payload).into()) } else { Cell::Missing };
        self.push(message, &bytes, table);
    }

    /// Converts the value of the field with the index `field`, or else the payload, as far as the layout asks.
    /// Returns `None` if the value stays unchanged.
    #[inline]
    fn convert(
        &mut self,
        message: &Message<'_>,
        field: Option<usize>,
        cell: &Cell<'_>,
    ) -> Option<Cell<'static>> {
        let text = cell.text().filter(|text| !text.is_empty() || field.is_some())?;
        let column = field.map_or("payload", |index| &self.columns.names()[index]);
        let conversion = ValueConversion::of(cell, column, field.is_some(), self.layout);
        if let Some(finding) = conversion.finding {
            self.findings.add_cell(finding, message, column, text);
        }
        if let Some(is_number) = conversion.is_number {
            let series = match field {
                Some(index) => &mut self.findings.numeric_fields[index],
                None => &mut self.findings.numeric_payloads[message.topic_index],
            };
            series.add(is_number, message, text.as_bytes());
        }
        conversion.replacement
    }
}
