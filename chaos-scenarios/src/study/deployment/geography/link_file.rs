//! Reads the links between sites from a CSV file: a matrix of delays, or a list with a row for each link.

use super::{DELAY_MS_MAX, NamedLink};
use crate::study::experiment::Link;
use quorate_common::text_file;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::iter::once;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;
/// The columns of a list. The last two are optional.
const COLUMNS: [&str; 5] = ["from", "to", "delay_ms", "kbit_per_s", "loss"];
/// The columns of a list that are ignored. Any other column may be a misspelt one.
const REMARKS: [&str; 3] = ["comment", "note", "remark"];

/// The spellings of a value that was not measured, in lower case.
const MISSING: [&str; 12] = ["", "-", "–", "—", "?", "x", "na", "n/a", "#n/a", "nan", "null", "none"];
/// The names of the units of a delay, each with its milliseconds.
const UNITS: [(&[&str], f64); 4] = [
    (&["ns", "nsec", "nanoseconds"], 0.000_001),
    (&["us", "µs", "μs", "usec", "microseconds"], 0.001),
    (&["ms", "msec", "milliseconds"], 1.0),
    (&["s", "sec", "secs", "seconds"], 1_000.0),
];
/// The words that name a round-trip time, and those that name a one-way delay.
const ROUND_TRIP: [&str; 8] = ["rtt", "rtts", "rtd", "round", "roundtrip", "twoway", "ping", "pings"];
const ONE_WAY: [&str; 5] = ["way", "oneway", "owd", "half", "halved"];

/// The values from one site to another.
struct LinkRow {
    from: String,
    to: String,
    delay_ms: f64,
    kbit_per_s: Option<f64>,
    loss_percent: Option<f64>,
}

/// The properties of the delays that the title and the header state.
#[derive(Clone, Copy)]
struct DelayFormat {
    /// The milliseconds of a number without a unit, if that is known.
    unit_ms: Option<f64>,
    is_round_trip: bool,
}

/// Links without a loss get `loss_percent`.
pub(super) fn read(path: &Path, loss_percent: f64) -> Result<Vec<NamedLink>, String> {
    let shown = path.display();
    let text =
        text_file::read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {shown}: {error}"))?;
    parse(&text, loss_percent).map_err(|error| format!("{shown}: {error}"))
}

fn parse(text: &str, loss_percent: f64) -> Result<Vec<NamedLink>, String> {
    let text = text.trim_start_matches('\u{feff}');
    // Spreadsheets may begin with a line such as `sep=;`.
    let hint = text.lines().next().filter(|line| line.starts_with("sep=")).unwrap_or_default();
    let records = records(&text[hint.len()..])?;
    let filled = |record: &csv::StringRecord| record.iter().filter(|cell| !cell.is_empty()).count();
    // A header names two sites or columns, and has a cell for each value of the next row.
    let is_title = |index: &usize| {
        filled(&records[*index]) < 2
            || records.get(index + 1).is_some_and(|it| it.len() > 2 && records[*index].len() < 3)
    };
    let (titles, records) = records.split_at((0..records.len()).take_while(is_title).count());
    let Some((header, records)) = records.split_first().filter(|(_, rest)| !rest.is_empty()) else {
        return Err("there is no link; write a header, and a row for each site or link".to_owned());
    };
    let is_list = header.iter().any(|name| name.eq_ignore_ascii_case("to"));
    let heading =
        if is_list { header.iter().find(|name| names_delay(name)).unwrap_or_default() } else { &header[0] };
    // Only a heading that leaves the meaning open gives the comments a say.
    let comments =
        text.lines().filter(|line| line.starts_with('#') && !heading.eq_ignore_ascii_case(COLUMNS[2]));
    let format =
        DelayFormat::of(heading, &Vec::from_iter(titles.iter().flatten().chain(comments)).join(", "))?;
    let mut rows = Vec::new();
    for record in records {
        let line = record.position().map_or(0, csv::Position::line);
        if record.iter().skip(header.len()).any(|cell| !cell.is_empty()) {
            return Err(format!("line {line} has more cells than the header"));
        }
        let parsed =
            if is_list { list_row(header, record, format) } else { matrix_rows(header, record, format) };
        rows.extend(parsed.map_err(|error| format!("line {line}: {error}"))?);
    }
    let longest_ms = rows.iter().map(|row| row.delay_ms).fold(0.0, f64::max);
    if longest_ms > 0.0 && longest_ms < 0.5 {
        return Err(
            "all delays round to 0 ms; check their unit, and write delay_s in the header if they are in seconds".to_owned()
        );
    }
    let mut links = merge_directions(&rows, loss_percent)?;
    // The order of the links gives that of the sites, which must not depend on the half of a matrix.
    let position = |site: &String| header.iter().position(|name| !is_list && name == site);
    links.iter_mut().for_each(|link| link.between.sort_by_key(position));
    links.sort_by_key(|link| link.between.each_ref().map(position));
    Ok(links)
}

/// The records that are not empty.
fn records(text: &str) -> Result<Vec<csv::StringRecord>, String> {
    let lines = || text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    // A comma may be a decimal one, so it comes last.
    let separates =
        |it: &u8| 2 * lines().filter(|line| line.contains(char::from(*it))).count() > lines().count();
    // Where semicolons separate the cells, a point may separate thousands.
    let has_thousands = |cell: &&str| {
        cell.split_once('.').is_some_and(|(whole, rest)| {
            whole.parse::<u16>().is_ok_and(|it| it > 0) && rest.len() == 3 && rest.parse::<u16>().is_ok()
        })
    };
    if let Some(cell) = lines().flat_map(|line| line.split(';').skip(1)).map(str::trim).find(has_thousands) {
        return Err(format!("the point in {cell:?} is ambiguous; remove it, or write a decimal comma"));
    }
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter([b'\t', b';'].into_iter().find(separates).unwrap_or(b','));
    builder.has_headers(false).flexible(true).comment(Some(b'#')).trim(csv::Trim::All);
    let records = builder.from_reader(text.as_bytes().take(text.len() as u64)).into_records();
    let mut records = records.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    records.retain(|record| record.iter().any(|cell| !cell.is_empty()));
    Ok(records)
}

fn has_word(text: &str, words: &[&str]) -> bool {
    text.split(|it: char| !it.is_alphanumeric()).any(|word| words.contains(&&*word.to_lowercase()))
}

fn names_delay(column: &str) -> bool {
    has_word(column, &ROUND_TRIP) || has_word(column, &["delay", "latency", "owd"])
}

fn unit_ms(name: &str) -> Option<f64> {
    UNITS.iter().find(|(names, _)| names.contains(&&*name.to_lowercase())).map(|(_, ms)| *ms)
}

/// The units of a title such as "Delay (s)" or "Delay in seconds", but not of "Sampled every 5 s in US labs".
fn units_in(title: &str) -> impl Iterator<Item = f64> {
    let words = title.split_whitespace();
    once("").chain(words.clone()).zip(words).filter_map(|(before, word)| {
        let name = word.trim_matches(|it: char| !it.is_alphanumeric());
        let follows_number = before.ends_with(|last: char| last.is_ascii_digit());
        let is_marked = word.starts_with(['(', '[']) || word.ends_with([')', ']']) || before.ends_with(',');
        let is_meant = is_marked || name.len() > 4 || name == "ms" || before == "in" && name != "US";
        unit_ms(name).filter(|_| is_meant && !follows_number)
    })
}

impl DelayFormat {
    fn of(heading: &str, title: &str) -> Result<Self, String> {
        let two_way = |text: String, spelling| text.replace(spelling, "twoway");
        let text = ["two-way", "two way", "two_way", "2-way"]
            .into_iter()
            .fold(format!("{heading} {title}").to_lowercase(), two_way);
        let is_round_trip = has_word(&text, &ROUND_TRIP);
        if is_round_trip
            && (has_word(&text, &ONE_WAY) || text.contains("/2") || heading.eq_ignore_ascii_case(COLUMNS[2]))
        {
            return Err(
                "it mentions both round trips and one-way delays; remove the title, and write delay_ms or \
                        rtt_ms in the header"
                    .to_owned(),
            );
        }
        let in_heading =
            heading.split(|it: char| !it.is_alphanumeric() && !"'’".contains(it)).filter_map(unit_ms);
        let mut units = in_heading.chain(units_in(title));
        let unit_ms = units.next();
        match units.all(|other| Some(other) == unit_ms) {
            true => Ok(DelayFormat { unit_ms, is_round_trip }),
            false => Err("it mentions several units; remove the title, and name the unit in the header, as in delay_ms".to_owned()),
        }
    }

    /// The one-way delay in a cell, which may have its own unit.
    fn delay_ms(self, cell: &str) -> Result<Option<f64>, String> {
        let digits = cell.trim_end_matches(char::is_alphabetic);
        let (digits, unit_ms) = match unit_ms(&cell[digits.len()..]).filter(|_| !digits.is_empty()) {
            Some(own) => (digits.trim_end(), own),
            None => (cell, self.unit_ms.unwrap_or(1.0)),
        };
        Ok(number(digits)?.map(|number| number * unit_ms / if self.is_round_trip { 2.0 } else { 1.0 }))
    }
}

/// A row without a delay is skipped.
fn list_row(
    header: &csv::StringRecord,
    record: &csv::StringRecord,
    format: DelayFormat,
) -> Result<Vec<LinkRow>, String> {
    let mut cells = [None; COLUMNS.len()];
    let is_remark = |name: &str| REMARKS.contains(&name.to_lowercase().trim_end_matches('s'));
    for (name, cell) in header.iter().zip(record).filter(|(name, _)| !name.is_empty() && !is_remark(name)) {
        let known = if names_delay(name) {
            COLUMNS[2]
        } else if has_word(name, &["loss"]) {
            COLUMNS[4]
        } else {
            name
        };
        let column = COLUMNS.iter().position(|column| column.eq_ignore_ascii_case(known));
        let column =
            column.ok_or_else(|| format!("the column {name:?} is unknown; use {}", COLUMNS.join(", ")))?;
        if cells[column].replace(cell).is_some() {
            return Err(format!("two columns give {}; remove one", COLUMNS[column]));
        }
    }
    let [from, to, delay, kbit_per_s, loss] = cells.map(Option::unwrap_or_default);
    if kbit_per_s.rsplit_once('.').is_some_and(|(_, digits)| digits.len() == 3) {
        return Err(format!("the point in {kbit_per_s:?} is ambiguous; write kbit_per_s as a whole number"));
    }
    if delay.is_empty() || format.unit_ms.is_none() && delay.ends_with(|last: char| last.is_ascii_digit()) {
        return Err(format!("the delay or its unit is missing; use {}", COLUMNS.join(", ")));
    }
    let (kbit_per_s, loss_percent) = (number(kbit_per_s)?, number(loss.trim_end_matches(['%', ' ']))?);
    let row =
        |delay_ms| LinkRow { from: from.to_owned(), to: to.to_owned(), delay_ms, kbit_per_s, loss_percent };
    Ok(format.delay_ms(delay)?.filter(|_| from != to).map(row).into_iter().collect())
}

/// The diagonal and the missing values are skipped.
fn matrix_rows(
    header: &csv::StringRecord,
    record: &csv::StringRecord,
    format: DelayFormat,
) -> Result<Vec<LinkRow>, String> {
    let (from, mut rows) = (&record[0], Vec::new());
    let diagonal = header.iter().zip(record).skip(1).find(|(to, _)| *to == from).map(|(_, cell)| cell);
    // A list without a header begins with a delay, and has the name of a site where a matrix has its diagonal.
    let is_list = header.iter().skip(2).all(|name| number(name).is_ok())
        && header.len() > 2
        && diagonal.is_some_and(|it| format.delay_ms(it).is_err());
    if is_list || !header.iter().skip(1).any(|name| name == from) {
        return Err(format!(
            "{from:?} has no column of delays. A matrix has the same sites in its first row and column, a note begins \
             with #, and a list has the header {}",
            COLUMNS.join(",")
        ));
    }
    if record.len() < header.len() && format.delay_ms(diagonal.unwrap_or_default())? > Some(0.0) {
        return Err(format!(
            "{from:?} has too few cells, and a delay to itself; fill the unused cells with NA"
        ));
    }
    for (to, cell) in header.iter().zip(record).skip(1).filter(|(to, _)| *to != from) {
        let row = |delay_ms| LinkRow {
            from: from.to_owned(),
            to: to.to_owned(),
            delay_ms,
            kbit_per_s: None,
            loss_percent: None,
        };
        rows.extend(format.delay_ms(cell)?.map(row));
    }
    Ok(rows)
}

/// Accepts a decimal comma, unless it could separate thousands.
fn number(cell: &str) -> Result<Option<f64>, String> {
    if MISSING.contains(&&*cell.to_lowercase()) {
        return Ok(None);
    }
    if cell.rsplit_once(',').is_some_and(|(whole, digits)| digits.len() == 3 && whole != "0") {
        return Err(format!("the comma in {cell:?} is ambiguous; remove it, or write a decimal point"));
    }
    let number = cell.replace(',', ".").parse().ok().filter(|it: &f64| it.is_finite() && *it >= 0.0);
    number.map(Some).ok_or_else(|| format!("{cell:?} is not a number of at least 0"))
}

/// A link that is given in both directions gets their mean delay, the lower bandwidth and the higher loss. A
/// delay of 0 in one direction only is the unused half of a matrix.
fn merge_directions(rows: &[LinkRow], default_loss_percent: f64) -> Result<Vec<NamedLink>, String> {
    let mut directed = BTreeMap::new();
    for (index, row) in rows.iter().enumerate() {
        if directed.insert((&row.from, &row.to), index).is_some() {
            return Err(format!("the link from {:?} to {:?} is listed twice", row.from, row.to));
        }
    }
    let mut links = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let reverse = directed.get(&(&row.to, &row.from)).copied().unwrap_or(index);
        if reverse < index {
            continue;
        }
        let (reverse, between) = (&rows[reverse], [row.from.clone(), row.to.clone()]);
        let (there, back) = (row.delay_ms, reverse.delay_ms);
        let delay_ms = if there.min(back) == 0.0 { there.max(back) } else { there.midpoint(back) }.round();
        if delay_ms > DELAY_MS_MAX as f64 {
            return Err(format!(
                "the link from {:?} to {:?} has a delay above {DELAY_MS_MAX} ms",
                row.from, row.to
            ));
        }
        let loss = row.loss_percent.into_iter().chain(reverse.loss_percent).reduce(f64::max);
        let kbit_per_s = row.kbit_per_s.into_iter().chain(reverse.kbit_per_s).map(|it| it as u64).min();
        links.push(NamedLink {
            between,
            link: Link {
                delay_ms: delay_ms as u64,
                kbit_per_s,
                loss_percent: loss.unwrap_or(default_loss_percent),
                outage: None,
            },
        });
    }
    Ok(links)
}

#[cfg(test)]
mod tests {
    use super::parse;

    fn links(text: &str) -> Vec<String> {
        let describe = |it: super::NamedLink| format!("{} {}", it.between.join("-"), it.link.delay_ms);
        parse(text, 0.0).expect(text).into_iter().map(describe).collect()
    }

    #[test]
    fn a_matrix_and_a_list_give_the_same_links() {
        for text in [
            ",a,b,c\na,0,9,30\nb,11,0,20\nc,30,20,0\n",
            "site,a,b,c\na,-,10,30\nb,,n/a,20\n",
            "from,to,delay_ms,Remarks\na,b,10,fibre\na,c,30\nb,c,20,",
            "\u{feff}sep=;\r\n;a;b;c\r\na;0;9,8;30\r\nb;;0;20\r\n;;;\r\n",
            "delay_ms,a,b,c\na,0,10,30\nb,0,0,20\nc,0,0,0\n",
            "Round-trip time (ms),a,b,c\na,,20,60\nb,20,,40\nc,60,40,\n",
            "Sam's pings between US labs, in seconds\n\n,a,b,c\na,NA,NA,NA\nb,0.02,NA,NA\nc,0.06,0.04,NA\n",
            "Latency in µs;;;\n;a;b;c\na;;10000;30000\nb;;;20 ms\n",
            "Sec. 4: sampled every 5 s in US labs\n,a,b,c\na,,10,30\nb,,,20\n",
            "Two-way delay (ns)\n,a,b,c\na,,2e7,6e7\nb,,,4e7\n",
            "# RTT\n,a,b,c\na,,20,60\nb,,,40\n",
            "from,to,rtt_ms,loss (%)\na,a,0\na,b,20,0.5%\nb,a,NA\na,c,60\nb,c,40\n",
            "From\tTo\tdelay_ms\tloss\na\tb\t10\t\na\tc\t30\t1\nb\tc\t20\n",
        ] {
            assert_eq!(links(text), ["a-b 10", "a-c 30", "b-c 20"], "{text}");
        }
    }

    #[test]
    fn a_doubtful_file_is_refused() {
        for (text, why) in [
            ("", "there is no link"),
            ("from,to,delay\na,b,1", "use from, to, delay_ms"),
            ("from,to,delay_ms\na,b,10km", "line 2: \"10km\" is not a number"),
            ("from;to;delay_ms;kbit_per_s\na;b;1;1,000", "ambiguous"),
            ("from,to,delay_ms\na,b,1,5", "more cells"),
            ("from,to,delay_ms\na,b,1\na,b,2", "twice"),
            ("from,to,rtt_ms,delay_ms\na,b,2,1", "two columns"),
            (";a;b\na;0;1.200", "ambiguous"),
            (",a,b,c\na,10,40\nb,60", "too few cells"),
            ("a,b,10\nb,c,20", "has no column"),
            ("from;to;delay_ms;kbit_per_s\na;b;1;10.000", "ambiguous"),
            ("RTT\ndelay_ms,a,b\na,0,20", "both round trips and one-way"),
            ("In seconds\ndelay_ms,a,b\na,0,20", "several units"),
            (",a,b\na,0,0.04", "in seconds"),
        ] {
            let Err(error) = parse(text, 0.0) else { panic!("{text} was accepted") };
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
