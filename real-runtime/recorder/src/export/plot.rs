//! Reduces one field of an archived topic to the points of a plot.

use super::catalog::{FIELDS_MAX, FieldCatalog, Level};
use super::error::ExportError;
use super::reader::DbReader;
use super::request::ExportRequest;
use super::scan::{Message, MessageSelection, ScanRequest};
use super::steps::StepSummary;
use super::time::{TimeRange, describe_utc};
use super::warnings::archive_state;
use crate::archive::gap_union::union;
use crate::archive::readings::Key;
use broker_core::internal::archive::HOUR_MS;
use quorate_common::admin_types::archive::{ArchiveGap, Plot, PlotQuery};
use quorate_common::error::Failure;
use quorate_samples::value::{self, ValueOptions};

const STEPS_DEFAULT: u16 = 1_000;
const STEPS_MAX: u16 = 4_000;
/// If no reading arrives sooner than this after its time, the sensor's clock is probably behind.
const DELAY_MS_TYPICAL_MAX: i64 = 5 * 60_000;

/// Plots the readings of `query` in the range of `request`, unless `is_wanted` becomes false.
///
/// # Errors
/// If the node's file is unreadable or damaged.
pub fn plot(
    request: &ExportRequest,
    query: &PlotQuery,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Plot, Failure> {
    let plot = |reader| Plotter { reader, request, query, is_wanted }.plot();
    DbReader::open_own(&request.database).and_then(plot).map_err(ExportError::into_node_failure)
}

pub(super) struct Plotter<'a> {
    pub(super) reader: DbReader,
    pub(super) request: &'a ExportRequest,
    pub(super) query: &'a PlotQuery,
    pub(super) is_wanted: &'a dyn Fn() -> bool,
}

/// The samples of a range.
#[derive(Default)]
struct Trace {
    /// Only its range and its step are set.
    plot: Plot,
    catalog: FieldCatalog,
    /// The steps that have numbers, and those that have states, each with its index.
    steps: [Vec<(i64, StepSummary)>; 2],
    clock: ClockCheck,
}

/// The evidence that a sensor's clock is wrong.
#[derive(Default)]
struct ClockCheck {
    messages: u64,
    /// The last message that was examined for a rejected time. The parts of a batch share it.
    examined: Option<Key>,
    delay_ms_min: Option<i64>,
    rejected: u64,
    /// The stated time and the arrival of the last reading whose time was rejected.
    example: (i64, i64),
}

impl Plotter<'_> {
    pub(super) fn plot(&self) -> Result<Plot, ExportError> {
        let gaps_before = archive_state(&self.reader)?.gaps;
        let (selection, Trace { mut plot, mut catalog, steps, clock }) = self.trace(self.request.range)?;
        let field = self.query.field.as_deref().and_then(|name| catalog.find(name));
        // A state holds until it changes, so the range may need the last reading before it.
        let needs_state =
            field.is_some_and(|it| catalog.fields[it].has_states() || catalog.fields[it].period().is_none());
        let mut earlier = Trace::default();
        if let Some((first_ms, _)) = selection.period().filter(|_| needs_state || clock.messages == 0) {
            earlier = self.trace_before(plot.since_ms, first_ms)?;
        }
        let offered = if clock.messages == 0 { &earlier.catalog } else { &catalog };
        let is_offered = |index: &usize| clock.messages > 0 || offered.fields[*index].has_states();
        let ranked = offered.ranked().into_iter().map(|(_, index)| index).filter(is_offered);
        plot.fields = ranked.map(|index| offered.fields[index].name.clone()).collect();

        if let Some(field) = field.map(|index| &mut catalog.fields[index]) {
            plot.warnings.extend(field.omissions());
            if plot.warnings.is_empty() && field.period().is_none() && clock.messages > 0 {
                plot.warnings.push("no reading in this range has this field".to_owned());
            }
            let end_ms = |index: i64| {
                (plot.since_ms + (index + 1) * plot.step_ms).min(plot.until_ms).min(self.request.now_ms)
            };
            let steps = &steps[usize::from(field.has_states())];
            plot.points = steps.iter().map(|(index, step)| step.finish(end_ms(*index))).collect();
            if let Some((state, time_ms)) = earlier.last_state()
                && let Some(Level::State(index)) = field.add(plot.since_ms, value::Value::State(state))
            {
                (plot.first_state, plot.first_state_ms) = (Some(index as f64), time_ms);
            }
            match field.has_states() {
                true => plot.states.clone_from(&field.states),
                false => field.unit().clone_into(&mut plot.unit),
            }
        }
        plot.warnings.extend(clock.warning());
        plot.warnings.extend(
            catalog.has_omitted_fields.then(|| format!("only the first {FIELDS_MAX} fields are offered")),
        );
        let until_ms = selection.arrivals(&self.reader)?.until_ms;
        plot.gaps = union(gaps_before, archive_state(&self.reader)?.gaps);
        plot.gaps.retain(ArchiveGap::is_reported);
        let may_hide_change = |gap: &ArchiveGap| gap.overlap_ms(plot.first_state_ms, plot.since_ms) > 0;
        plot.first_state.take_if(|_| plot.gaps.iter().any(may_hide_change));
        plot.gaps.retain(|gap| gap.overlap_ms(plot.since_ms, until_ms) > 0);
        Ok(plot)
    }

    /// The latest samples before `until_ms`. A topic can only be read forwards, so this reads ever earlier ranges.
    fn trace_before(&self, mut until_ms: i64, first_ms: i64) -> Result<Trace, ExportError> {
        let mut length_ms = HOUR_MS;
        loop {
            let since_ms = until_ms.saturating_sub(length_ms);
            let (_, trace) = self.trace(TimeRange { since_ms, until_ms })?;
            let has_field = trace.steps.iter().any(|steps| !steps.is_empty());
            if since_ms <= first_ms || has_field || self.query.field.is_none() && trace.clock.messages > 0 {
                return Ok(trace);
            }
            (until_ms, length_ms) = (since_ms, length_ms.saturating_mul(2));
        }
    }

    fn trace(&self, range: TimeRange) -> Result<(MessageSelection, Trace), ExportError> {
        let request = ScanRequest { range, ..self.request.scan(true) };
        let selection = MessageSelection::find(&self.reader, request, &|topic| topic == self.query.topic)?;
        let last_ms = selection.period().map_or(0, |(_, last_ms)| last_ms);
        let until_ms = if range.until_ms == i64::MAX { last_ms + 1 } else { range.until_ms };
        let steps = i64::from(self.query.steps.unwrap_or(STEPS_DEFAULT).clamp(1, STEPS_MAX));
        let axis = |first_ms: i64| {
            let since_ms = if range.since_ms == i64::MIN { first_ms } else { range.since_ms };
            let until_ms = until_ms.max(since_ms + 1);
            Plot { since_ms, until_ms, step_ms: (until_ms - since_ms + steps - 1) / steps, ..Plot::default() }
        };
        let mut trace = Trace { plot: axis(0), ..Trace::default() };
        let field = self.query.field.as_deref();
        let plotted = field.and_then(|name| trace.catalog.insert(name));
        let options =
            ValueOptions { has_all_indexes: field.is_some_and(names_element), ..ValueOptions::default() };
        selection.scan(&self.reader, &mut |message| {
            if trace.clock.messages == 0 {
                trace.plot = axis(message.time_ms);
            }
            trace.plot.until_ms = trace.plot.until_ms.max(message.time_ms + 1);
            trace.clock.add(message, self.request.layout.has_arrival_times);
            let step = ((message.time_ms - trace.plot.since_ms) / trace.plot.step_ms).min(steps - 1);
            value::values(message.payload, options, &mut |name, value| {
                let Some(index) = trace.catalog.insert(name) else { return };
                let level = trace.catalog.fields[index].add(message.time_ms, value);
                let (steps, value) = match level.filter(|_| Some(index) == plotted) {
                    Some(Level::Number(number)) => (&mut trace.steps[0], number),
                    Some(Level::State(state)) => (&mut trace.steps[1], state as f64),
                    None => return,
                };
                match steps.last_mut().filter(|(index, _)| *index == step) {
                    Some((_, summary)) => summary.add(message.time_ms, value),
                    None => steps.push((step, StepSummary::new(message.time_ms, value))),
                }
            });
            (self.is_wanted)().then_some(()).ok_or(ExportError::Cancelled)
        })?;
        Ok((selection, trace))
    }
}

/// Whether a field has the index of an array in its name.
pub(super) fn names_element(field: &str) -> bool {
    field.split('.').any(|key| key.parse::<usize>().is_ok())
}

impl Trace {
    /// The last state of the plotted field, which is the first one in the catalog, and its time.
    fn last_state(&self) -> Option<(&str, i64)> {
        let (field, (_, step)) =
            (self.catalog.fields.first().filter(|it| it.has_states())?, self.steps[1].last()?);
        let point = step.finish(0);
        Some((&field.states[point.last as usize], point.last_ms))
    }
}

impl ClockCheck {
    fn add(&mut self, message: &Message<'_>, has_arrival_times: bool) {
        let arrived_ms = message.reading.key.0;
        self.messages += 1;
        if has_arrival_times {
            return;
        }
        // A batch is sent after its latest part.
        let delay_ms = arrived_ms - message.reading.stored_time.map_or(message.time_ms, |it| it.time_ms);
        self.delay_ms_min = Some(self.delay_ms_min.map_or(delay_ms, |least| least.min(delay_ms)));
        let key = Some(message.reading.key);
        let is_new = message.time_ms == arrived_ms && std::mem::replace(&mut self.examined, key) != key;
        if let Some(stated_ms) = is_new.then(|| message.reading.raw().rejected_ms()).flatten() {
            (self.rejected, self.example) = (self.rejected + 1, (stated_ms, arrived_ms));
        }
    }

    fn warning(&self) -> Option<String> {
        if self.rejected > 0 {
            let [stated, arrived] = [self.example.0, self.example.1].map(describe_utc);
            let share =
                if self.rejected == self.messages { "all".to_owned() } else { self.rejected.to_string() };
            return Some(format!(
                "the sensor's clock is wrong in {share} of these readings, so they are shown at their arrival; the last \
                 one states {stated}, and arrived at {arrived}"
            ));
        }
        let minutes = self.delay_ms_min.filter(|it| *it > DELAY_MS_TYPICAL_MAX)? / 60_000;
        Some(format!(
            "each of these readings arrived at least {minutes} minutes after the time that it states; unless the sensor \
             has buffered them, its clock is behind"
        ))
    }
}
