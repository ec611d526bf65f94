//! Finds the separator and the header of a CSV file, and assigns a role to each column.

use super::records::{Record, TextFile};
use super::{CsvOptions, quoted};

/// The comma is last, because it also occurs within the cells of files with another separator.
const SEPARATORS: [u8; 4] = *b"\t;|,";
/// The header is among this many records.
const SEARCHED_RECORDS_MAX: usize = 100;
const DATE_NAMES: &[&str] = &["date", "datum"];
const TIME_NAMES: &[&str] =
    &["time", "timestamp", "datetime", "ts", "epoch", "unixtime", "zeit", "uhrzeit", "zeitstempel"];
const EXPORT_NAMES: [&str; 4] = ["time", "topic", "payload", "payload_base64"];
/// The columns that describe a query of InfluxDB 2, and not its readings.
const QUERY_NAMES: [&str; 4] = ["result", "table", "_start", "_stop"];

/// A CSV file with a header.
pub(super) struct Table<'a> {
    file: &'a TextFile<'a>,
    options: &'a CsvOptions,
    pub(super) separator: u8,
    pub(super) header: Record,
}

/// The roles of the columns below one header.
pub(super) struct Columns {
    pub(super) names: Vec<String>,
    /// One column, or the date and the time of day.
    pub(super) time: Vec<usize>,
    topic: Vec<TopicPart>,
    pub(super) values: Vec<usize>,
    /// InfluxDB's `_field`, which has the name of the row's `_value`, unless the topic contains it.
    pub(super) field: Option<usize>,
    /// Whether `quorate export` has written the file.
    pub(super) is_export: bool,
}

enum TopicPart {
    Text(String),
    Column(usize),
}

impl<'a> Table<'a> {
    pub(super) fn find(file: &'a TextFile<'a>, options: &'a CsvOptions) -> Result<Self, String> {
        let mut tables = Vec::new();
        for separator in SEPARATORS {
            let mut records = file.records(separator)?.take(SEARCHED_RECORDS_MAX).map_while(Result::ok);
            let header = records.find(|record| is_header(record, options));
            tables.extend(header.map(|header| Table { file, options, separator, header }));
        }
        if let Some(table) = tables.into_iter().min_by_key(|table| table.header.line) {
            return Ok(table);
        }
        let first = file.records(b',')?.next().ok_or("the file is empty")??;
        let wanted = options.time_columns.first().map_or("a known time column".to_owned(), |it| quoted(it));
        Err(format!(
            "no header has {wanted} and a second column (line {} is {}); name the columns in the first line, \
             and pass --time-column NAME",
            first.line,
            quoted(&Vec::from_iter(first.texts()).join(","))
        ))
    }

    /// Passes each data row to `visit`, and adds the line number to its error.
    pub(super) fn for_each_row(
        &self,
        mut visit: impl FnMut(&Columns, &Record) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut columns = self.columns(&self.header)?;
        for record in self.file.records(self.separator)? {
            let record = record?;
            let has_time = record.text(columns.time[0]).starts_with(|first: char| first.is_ascii_digit());
            if record.line <= self.header.line || !has_time && record.text(0).starts_with('#') {
                continue;
            }
            // InfluxDB writes a header for each series, and joined files have several too.
            if !has_time && is_header(&record, self.options) {
                columns = self.columns(&record)?;
                continue;
            }
            let result = self.check_shape(&columns, &record).and_then(|()| visit(&columns, &record));
            result.map_err(|error| format!("line {}: {error}", record.line))?;
        }
        Ok(())
    }

    pub(super) fn columns(&self, header: &Record) -> Result<Columns, String> {
        Columns::new(header, self.options).map_err(|error| format!("line {}: {error}", header.line))
    }

    fn check_shape(
        &self,
        Columns { names, time, is_export, .. }: &Columns,
        row: &Record,
    ) -> Result<(), String> {
        // An unnamed first column is the index of pandas.
        let is_unnamed = |column: usize| column > 0 && names.get(column).is_none_or(String::is_empty);
        if let Some((column, text)) =
            row.texts().enumerate().find(|(at, it)| !it.is_empty() && is_unnamed(*at))
        {
            return Err(format!(
                "column {} has {}, but no name; name it, or quote the cells that contain the separator",
                column + 1,
                quoted(text)
            ));
        }
        // The reader takes all lines after an unclosed quotation mark as one cell.
        let is_row = |line: &str| {
            let cells = Vec::from_iter(line.split(char::from(self.separator)));
            let starts_with_digit = |cell: &&str| cell.starts_with(|first: char| first.is_ascii_digit());
            cells.len() >= names.len() && cells.get(time[0]).is_some_and(starts_with_digit)
        };
        let is_broken = match is_export {
            true => row.cells.len() < names.len(),
            false => row.cells.iter().flat_map(|cell| cell.split(['\n', '\r']).skip(1)).any(is_row),
        };
        match is_broken {
            true => Err("the row is cut off, or has an unclosed quotation mark; correct it".to_owned()),
            false => Ok(()),
        }
    }
}

impl Columns {
    fn new(header: &Record, options: &CsvOptions) -> Result<Self, String> {
        let mut names = Vec::from_iter(header.texts().map(str::to_owned));
        let has_export_names =
            |names: &[String]| EXPORT_NAMES.iter().all(|name| names.iter().any(|it| it == name));
        // The header of an export may have been retyped, such as `Payload Base64`.
        let normalized = Vec::from_iter(names.iter().map(|name| name.to_lowercase().replace(' ', "_")));
        let is_export = has_export_names(&normalized);
        if is_export && !has_export_names(&names) {
            names = normalized;
        }
        if let Some(at) =
            (0..names.len()).find(|&at| !names[at].is_empty() && names[..at].contains(&names[at]))
        {
            return Err(format!("two columns are named {}; rename one", quoted(&names[at])));
        }
        let has = |name: &str| names.iter().any(|it| it == name);
        let time = match &options.time_columns[..] {
            // Before the payload, `arrived` would be a JSON field.
            [] if is_export => {
                let has_arrival = position(&names, "arrived").ok() > position(&names, "payload").ok();
                vec![position(&names, if has_arrival { "arrived" } else { "time" })?]
            }
            [] => time_columns(&names)?,
            chosen => chosen.iter().map(|name| position(&names, name)).collect::<Result<_, _>>()?,
        };
        let topic = match &options.topic {
            Some(template) => parse_template(template, &names)?,
            None => vec![TopicPart::Column(position(&names, "topic").map_err(|error| {
                format!("{error}; pass a topic such as --topic lab/freezer, or --topic 'lab/{{COLUMN}}'")
            })?)],
        };
        let is_value = |column: &usize| {
            let name = names[*column].as_str();
            let is_in_topic = topic.iter().any(|part| matches!(part, TopicPart::Column(at) if at == column));
            let is_query = has("_time") && QUERY_NAMES.contains(&name);
            !(name.is_empty() || time.contains(column) || is_in_topic || is_query)
        };
        let mut values = Vec::from_iter((0..names.len()).filter(is_value));
        let field = values.iter().copied().find(|&column| names[column] == "_field" && has("_value"));
        values.retain(|&column| Some(column) != field);
        if values.is_empty() {
            return Err("all columns belong to the time or the topic, so none has a value".to_owned());
        }
        Ok(Columns { names, time, topic, values, field, is_export })
    }

    pub(super) fn time_text(&self, row: &Record) -> String {
        Vec::from_iter(self.time.iter().map(|&column| row.text(column))).join(" ")
    }

    /// Builds a row's topic from the cells that `cell` returns.
    pub(super) fn topic(&self, mut cell: impl FnMut(usize) -> String) -> Result<String, String> {
        let parts = self.topic.iter().map(|part| match part {
            TopicPart::Text(text) => Ok(text.clone()),
            TopicPart::Column(column) => {
                Some(cell(*column)).filter(|text| !text.is_empty()).ok_or_else(|| {
                    format!("the topic needs {}, which is empty; fill it in", quoted(&self.names[*column]))
                })
            }
        });
        parts.collect()
    }
}

fn is_header(record: &Record, options: &CsvOptions) -> bool {
    let is_time = |name: &str| match options.time_columns.first() {
        Some(chosen) => name.eq_ignore_ascii_case(chosen),
        // A label such as `Date:` belongs to a title.
        None => !name.ends_with(':') && (is_among(name, DATE_NAMES) || is_among(name, TIME_NAMES)),
    };
    let names = || record.texts().filter(|name| !name.is_empty());
    names().count() > 1 && names().any(is_time) && !record.text(0).starts_with("#datatype")
}

/// Compares `name` without its case, its punctuation and a unit in brackets.
fn is_among(name: &str, known: &[&str]) -> bool {
    let stem = name.chars().take_while(|it| !"([".contains(*it)).filter(|it| it.is_alphanumeric());
    known.contains(&String::from_iter(stem).to_lowercase().as_str())
}

fn time_columns(names: &[String]) -> Result<Vec<usize>, String> {
    let find = |known| Vec::from_iter((0..names.len()).filter(|&column| is_among(&names[column], known)));
    let (dates, times) = (find(DATE_NAMES), find(TIME_NAMES));
    let is_unique = dates.len() <= 1 && times.len() <= 1;
    let columns = [dates, times].concat();
    if is_unique {
        return Ok(columns);
    }
    let names = Vec::from_iter(columns.iter().map(|&column| quoted(&names[column])));
    Err(format!("{} could each be the time; choose with --time-column", names.join(" and ")))
}

fn position(names: &[String], name: &str) -> Result<usize, String> {
    let exact = names.iter().position(|it| it == name);
    exact
        .or_else(|| names.iter().position(|it| it.eq_ignore_ascii_case(name)))
        .ok_or_else(|| format!("there is no column {} in {}", quoted(name), quoted(&names.join(", "))))
}

fn parse_template(mut template: &str, names: &[String]) -> Result<Vec<TopicPart>, String> {
    let mut parts = Vec::new();
    while let Some((text, rest)) = template.split_once('{') {
        let (name, rest) = rest.split_once('}').ok_or("--topic has a { without a }")?;
        let column = position(names, name).map_err(|error| format!("{error}; correct --topic"))?;
        parts.extend([TopicPart::Text(text.to_owned()), TopicPart::Column(column)]);
        template = rest;
    }
    parts.push(TopicPart::Text(template.to_owned()));
    Ok(parts)
}
