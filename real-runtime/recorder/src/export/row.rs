//! Turns each message into the cells of a row, and notes every value that could mislead.

use super::cell::Cell;
use super::conversion::ValueConversion;
use super::error::ExportError;
use super::fields::{ExtractedFields, FieldColumns, FieldSelection};
use super::findings::{ExportWarning, ExportWarnings, SHEET_ROWS_MAX};
use super::payload::{self, DecodedPayload};
use super::scan::Message;
use super::table::{TableFormat, TableLayout, TableWriter};
use super::{discovery, senml, spreadsheet, time};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::borrow::Cow;

pub(super) struct RowBuilder<'a> {
    layout: &'a TableLayout,
    fields: &'a FieldSelection,
    pub(super) columns: FieldColumns,
    /// Whether the discovery has found more fields than there are columns.
    has_omitted_fields: bool,
    pub(super) findings: ExportWarnings,
    /// The rows so far, including the header.
    pub(super) rows: u64,
    /// A buffer for the text of the column `time`.
    time: String,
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
            time: String::new(),
            is_safe_topic: vec![None; topics],
        }
    }

    pub(super) fn write(
        &mut self,
        message: &Message<'_>,
        payload: &DecodedPayload<'_>,
        table: &mut TableWriter<'_>,
    ) -> Result<(), ExportError> {
        let cell = payload.cell();
        let has_fields = !matches!(self.fields, FieldSelection::Named(names) if names.is_empty());
        let json = if has_fields { self.read_json(message, &cell) } else { None };
        let pack =
            json.as_deref().filter(|_| !matches!(self.fields, FieldSelection::All)).and_then(senml::resolve);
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
        let is_typed_json = !self.layout.is_raw && !matches!(self.layout.format, TableFormat::Csv { .. });
        if is_typed_json
            && !has_fields
            && matches!(&cell, Cell::Text(text) if payload::resembles_json(text.as_bytes()))
        {
            self.findings.add(ExportWarning::JsonAsString, message, message.payload);
        }

        self.write_time(message, table)?;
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
            self.push(message, &Cell::Number(message.qos.to_string().into()), table);
            self.push(message, &Cell::Json(if message.retain { "true" } else { "false" }.into()), table);
            self.push(message, &message.properties.map_or(Cell::Missing, Cell::from_payload), table);
        }
        self.rows += 1;
        if self.layout.is_for_spreadsheet() && self.rows > SHEET_ROWS_MAX {
            self.findings.add(ExportWarning::ExcessRow, message, message.payload);
        }
        table.end_row().map_err(ExportError::Write)
    }

    fn push(&mut self, message: &Message<'_>, cell: &Cell<'_>, table: &mut TableWriter<'_>) {
        if let Some(too_long) = table.push(cell) {
            self.findings.add(ExportWarning::LongCell, message, too_long.as_bytes());
        }
    }

    fn write_time(&mut self, message: &Message<'_>, table: &mut TableWriter<'_>) -> Result<(), ExportError> {
        let (ms, zone) = (message.arrived_ms, &self.layout.zone);
        self.time.clear();
        if !self.layout.is_for_excel() {
            time::write(ms, zone, &mut self.time).ok_or(ExportError::InvalidTime(ms))?;
            // The sign of a negative year would start a formula.
            let time = self.time.as_str();
            table.push(&if time.starts_with('-') { Cell::Text(time.into()) } else { Cell::SafeText(time) });
            return Ok(());
        }
        let local = time::to_local(ms, zone).ok_or(ExportError::InvalidTime(ms))?;
        time::write_local(local, &mut self.time);
        if zone.to_ambiguous_timestamp(local).is_ambiguous() {
            self.findings.add(ExportWarning::RepeatedTime, message, self.time.as_bytes());
        }
        table.push(&Cell::Date(self.time.as_str().into()));
        Ok(())
    }

    fn read_json<'c>(&mut self, message: &Message<'_>, cell: &'c Cell<'_>) -> Option<Cow<'c, str>> {
        let json = payload::json(cell);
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
        if matches!(self.fields, FieldSelection::All) {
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
        table: &mut TableWriter<'_>,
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
