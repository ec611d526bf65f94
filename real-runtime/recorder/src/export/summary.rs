//! Writes the samples of all topics on one time axis: summarized in steps, or with a column for each series, or both.

use super::catalog::{FIELDS_MAX, FieldCatalog, FieldProfile, Level};
use super::error::ExportError;
use super::fields::FieldSelection;
use super::plot::names_element;
use super::reader::DbReader;
use super::request::ExportRequest;
use super::scan::{MessageSelection, ScanOutcome};
use super::steps::{StepLength, StepSummary};
use super::table::Table;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_samples::FieldRole;
use quorate_samples::cell::Cell;
use quorate_samples::value::{self, ValueOptions};
use std::ops::Range;

const LONG_COLUMNS: [&str; 8] = ["time", "topic", "field", "mean", "min", "max", "count", "unit"];
/// A sheet of Excel has 16,384 columns.
const COLUMNS_MAX: usize = 16_000;
/// Further warnings about single series are only counted.
const WARNINGS_MAX: usize = 20;

/// The *series* of an export, each of which is one field of one topic.
pub(super) struct Summary<'a> {
    request: &'a ExportRequest,
    options: ValueOptions,
    /// For each topic, its fields, and the series of each.
    catalogs: Vec<(FieldCatalog, Vec<Option<usize>>)>,
    /// The topic and the field of each series, sorted by the topic's name.
    series: Vec<(usize, usize)>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Summary<'a> {
    /// Reads all messages once, to find the series.
    pub(super) fn discover(
        request: &'a ExportRequest,
        reader: &DbReader,
        selection: &MessageSelection,
    ) -> Result<Self, ExportError> {
        let names = match &request.fields {
            FieldSelection::Named(names) => &names[..],
            FieldSelection::All | FieldSelection::AllWithElements => &[],
        };
        let has_all_indexes = names.iter().any(|name| names_element(name));
        let options =
            ValueOptions { reads_decimal_commas: request.layout.reads_decimal_commas, has_all_indexes };
        let mut summary =
            Summary { request, options, catalogs: Vec::new(), series: Vec::new(), warnings: Vec::new() };
        summary.catalogs.resize_with(selection.topics.len(), Default::default);
        selection.scan_unordered(reader, &mut |message| {
            let (catalog, _) = &mut summary.catalogs[message.topic_index];
            value::values(message.payload, options, &mut |name, value| {
                let is_wanted = names.is_empty() || names.iter().any(|it| it == name);
                if let Some(index) = is_wanted.then(|| catalog.insert(name)).flatten() {
                    catalog.fields[index].add(message.time_ms, value);
                }
            });
            Ok(())
        })?;
        let mut topics = Vec::from_iter(0..selection.topics.len());
        topics.sort_by_key(|index| &selection.topics[*index].name);
        topics.into_iter().for_each(|index| summary.add_series(index, &selection.topics[index].name, names));
        if summary.warnings.len() > WARNINGS_MAX {
            let further = summary.warnings.drain(WARNINGS_MAX..).count();
            summary.warnings.push(format!("{further} further warnings about single topics are omitted"));
        }
        let is_found =
            |name: &String| summary.series.iter().any(|series| summary.field(*series).name == *name);
        let absent = names.iter().filter(|name| !is_found(name)).map(|name| {
            format!("no topic has a value in the field {name:?}; without --fields, the table has all measured fields")
        });
        summary.warnings.extend(Vec::from_iter(absent));
        if request.is_wide && summary.series.len() > COLUMNS_MAX {
            let count = summary.series.len();
            let advice = "select fewer topics or fields, or omit --wide";
            return Err(ExportError::Consumer(Failure::usage(format!(
                "the table would have {count} columns; {advice}"
            ))));
        }
        Ok(summary)
    }

    fn add_series(&mut self, topic_index: usize, topic: &str, names: &[String]) {
        let (catalog, series) = &mut self.catalogs[topic_index];
        let (mut ranked, topic) = (catalog.ranked(), plain(topic));
        let has_metadata = !names.is_empty() || matches!(self.request.fields, FieldSelection::All);
        ranked.retain(|(role, _)| has_metadata || *role != FieldRole::Metadata);
        ranked.sort_by_key(|(_, index)| names.iter().position(|name| *name == catalog.fields[*index].name));
        series.resize(catalog.fields.len(), None);
        let mut warn = |field: &FieldProfile, text: &str| {
            self.warnings.push(format!("in {}, {text}", series_name(&topic, &plain(&field.name))));
        };
        for (_, index) in &ranked {
            let field = &catalog.fields[*index];
            if self.request.every.is_some() && field.has_states() && !field.is_switch() {
                warn(field, "states have no mean, so they are left out; --wide without --every lists them");
                continue;
            }
            field.omissions().for_each(|text| warn(field, &text));
            series[*index] = Some(self.series.len());
            self.series.push((topic_index, *index));
        }
        // A topic or a named field must not vanish without a word.
        for field in catalog
            .fields
            .iter()
            .filter(|it| it.period().is_none() && (ranked.is_empty() || !names.is_empty()))
        {
            field.omissions().for_each(|text| warn(field, &text));
        }
        if catalog.has_omitted_fields {
            self.warnings
                .push(format!("{topic} has more than {FIELDS_MAX} fields; choose some with --fields"));
        }
    }

    fn field(&self, (topic, field): (usize, usize)) -> &FieldProfile {
        &self.catalogs[topic].0.fields[field]
    }

    pub(super) fn columns(&self, selection: &MessageSelection) -> Vec<String> {
        if !self.request.is_wide {
            return LONG_COLUMNS.map(str::to_owned).into();
        }
        let has_one_field = matches!(&self.request.fields, FieldSelection::Named(names) if names.len() == 1);
        let name = |series: &(usize, usize)| {
            let field = self.field(*series);
            let name =
                series_name(&selection.topics[series.0].name, if has_one_field { "" } else { &field.name });
            match field.unit() {
                // The first column has that name.
                "" if name == "time" => "time:".to_owned(),
                "" => name,
                unit => format!("{name} [{unit}]"),
            }
        };
        ["time".to_owned()].into_iter().chain(self.series.iter().map(name)).collect()
    }

    pub(super) fn write(
        &mut self,
        reader: &DbReader,
        selection: &MessageSelection,
        table: &mut dyn Table,
    ) -> Result<ScanOutcome, ExportError> {
        match self.request.every {
            Some(length) => self.write_steps(reader, selection, length, table),
            None => self.write_samples(reader, selection, table),
        }
    }

    /// Passes the series and the value of each sample of a message to `visit`.
    fn samples(&mut self, topic_index: usize, payload: &[u8], visit: &mut dyn FnMut(&Self, usize, Level)) {
        value::values(payload, self.options, &mut |name, value| {
            let (catalog, series) = &mut self.catalogs[topic_index];
            let Some((index, series)) = catalog.find(name).and_then(|index| Some((index, series[index]?)))
            else {
                return;
            };
            let field = &catalog.fields[index];
            if let Some(level) =
                field.level(value).filter(|it| matches!(it, Level::State(_)) == field.has_states())
            {
                visit(self, series, level);
            }
        });
    }

    /// Writes a row for each time. A series with several values at one time gets further rows.
    fn write_samples(
        &mut self,
        reader: &DbReader,
        selection: &MessageSelection,
        table: &mut dyn Table,
    ) -> Result<ScanOutcome, ExportError> {
        let (mut row, mut row_ms) = (vec![None; self.series.len()], None);
        let mut flush = |summary: &Self, row: &mut [Option<Level>], time_ms| {
            table.push_time(time_ms)?;
            for (level, series) in row.iter_mut().zip(&summary.series) {
                table.push(&match level.take() {
                    Some(Level::Number(value)) => number(value),
                    Some(Level::State(index)) => Cell::from_payload(&summary.field(*series).states[index]),
                    None => Cell::Missing,
                });
            }
            table.end_row()
        };
        let outcome = selection.scan(reader, &mut |message| {
            let mut result = Ok(());
            self.samples(message.topic_index, message.payload, &mut |summary, series, level| {
                let previous_ms = row_ms.replace(message.time_ms);
                if let Some(time_ms) = previous_ms
                    .filter(|it| result.is_ok() && (*it != message.time_ms || row[series].is_some()))
                {
                    result = flush(summary, &mut row, time_ms);
                }
                row[series] = Some(level);
            });
            result
        })?;
        row_ms.map_or(Ok(()), |time_ms| flush(self, &mut row, time_ms)).map(|()| outcome)
    }

    /// Writes each step from the first to the last one that has a value.
    fn write_steps(
        &mut self,
        reader: &DbReader,
        selection: &MessageSelection,
        length: StepLength,
        table: &mut dyn Table,
    ) -> Result<ScanOutcome, ExportError> {
        let zone = &self.request.layout.zone;
        let step_at = |time_ms| length.step(time_ms, zone).ok_or(ExportError::InvalidTime(time_ms));
        let periods = self.series.iter().filter_map(|series| self.field(*series).period());
        let period = periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        let Some((first_ms, last_ms)) = period else { return selection.scan(reader, &mut |_| Ok(())) };
        let (mut step, mut values) = (step_at(first_ms)?, Vec::from_iter(self.series.iter().map(|_| None)));
        let outcome = selection.scan(reader, &mut |message| {
            let time_ms = message.time_ms;
            if !(first_ms..=last_ms).contains(&time_ms) {
                return Ok(());
            }
            while time_ms >= step.end {
                self.write_step(selection, &step, &mut values, table)?;
                step = step.end..step_at(step.end)?.end;
            }
            self.samples(message.topic_index, message.payload, &mut |_, series, level| {
                let value = match level {
                    Level::Number(number) => number,
                    Level::State(index) => index as f64,
                };
                match &mut values[series] {
                    Some(summary) => StepSummary::add(summary, time_ms, value),
                    empty => *empty = Some(StepSummary::new(time_ms, value)),
                }
            });
            Ok(())
        })?;
        self.write_step(selection, &step, &mut values, table).map(|()| outcome)
    }

    fn write_step(
        &self,
        selection: &MessageSelection,
        step: &Range<i64>,
        values: &mut [Option<StepSummary>],
        table: &mut dyn Table,
    ) -> Result<(), ExportError> {
        let end_ms = step.end.min(selection.range.until_ms).min(self.request.now_ms);
        let points = values.iter_mut().zip(&self.series).map(|(value, series)| {
            let summary = value.take()?;
            *value = self.field(*series).has_states().then(|| summary.carried(step.end));
            Some(summary.finish(end_ms))
        });
        if self.request.is_wide {
            table.push_time(step.start)?;
            points.for_each(|point| drop(table.push(&point.map_or(Cell::Missing, |it| number(it.mean)))));
            return table.end_row();
        }
        for (point, series) in points.zip(&self.series) {
            let field = self.field(*series);
            let is_outside = |(first_ms, last_ms)| first_ms >= step.end || last_ms < step.start;
            if point.is_none() && field.period().is_none_or(is_outside) {
                continue;
            }
            table.push_time(step.start)?;
            let texts = [&selection.topics[series.0].name, &field.name].map(|text| Cell::Text(text.into()));
            let numbers = point.map_or([Cell::Missing, Cell::Missing, Cell::Missing], |it| {
                [it.mean, it.min, it.max].map(number)
            });
            let last = [
                Cell::Number(point.map_or(0, |it| it.count).to_string().into()),
                Cell::Text(field.unit().into()),
            ];
            texts.iter().chain(&numbers).chain(&last).for_each(|cell| drop(table.push(cell)));
            table.end_row()?;
        }
        Ok(())
    }
}

fn series_name(topic: &str, field: &str) -> String {
    if field.is_empty() { topic.to_owned() } else { format!("{topic}:{field}") }
}

fn number(value: f64) -> Cell<'static> {
    Cell::Number(serde_json::json!(value).to_string().into())
}
