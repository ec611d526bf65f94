//! Reads the links between sites from a CSV file: a matrix of delays, or a list with a row for each link.

use super::{DELAY_MS_MAX, NamedLink};
use crate::study::experiment::Link;
use quorate_common::text_file;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;
/// The columns of a list. The last two are optional.
const COLUMNS: [&str; 5] = ["from", "to", "delay_ms", "kbit_per_s", "loss"];
/// The columns of a list that are ignored. Any other column may be a misspelt one.
const REMARKS: [&str; 3] = ["comment", "note", "remark"];

/// The values from one site to another.
struct LinkRow {
    from: String,
    to: String,
    delay_ms: f64,
    kbit_per_s: Option<f64>,
    loss_percent: f64,
}

pub(super) fn read(path: &Path) -> Result<Vec<NamedLink>, String> {
    let shown = path.display();
    let text =
        text_file::read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {shown}: {error}"))?;
    parse(&text).map_err(|error| format!("{shown}: {error}"))
}

fn parse(text: &str) -> Result<Vec<NamedLink>, String> {
    let text = text.trim_start_matches('\u{feff}');
    // Spreadsheets may begin with a line such as `sep=;`.
    let hint = text.lines().next().filter(|line| line.starts_with("sep=")).unwrap_or_default();
    let text = &text[hint.len()..];
    let header =
        text.lines().find(|line| !line.trim().is_empty() && !line.starts_with('#')).unwrap_or_default();
    let delimiter = [b',', b';', b'\t'].into_iter().max_by_key(|it| header.matches(char::from(*it)).count());
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter.unwrap_or(b',')).has_headers(false).flexible(true).comment(Some(b'#'));
    let mut records = Vec::new();
    for record in builder.trim(csv::Trim::All).from_reader(text.as_bytes().take(text.len() as u64)).records()
    {
        records.extend(
            Some(record.map_err(|error| error.to_string())?)
                .filter(|it| it.iter().any(|cell| !cell.is_empty())),
        );
    }
    let Some((header, records)) = records.split_first().filter(|(_, rest)| !rest.is_empty()) else {
        return Err("there is no link; write a header, and a row for each site or link".to_owned());
    };
    let is_list = header.iter().any(|name| name.eq_ignore_ascii_case("to"));
    if !is_list && header[0].to_lowercase().contains("rtt") {
        return Err(
            "the matrix seems to have round-trip times; halve them, and write delay_ms in its corner"
                .to_owned(),
        );
    }
    let mut rows = Vec::new();
    for record in records {
        let line = record.position().map_or(0, csv::Position::line);
        if record.iter().skip(header.len()).any(|cell| !cell.is_empty()) {
            return Err(format!("line {line} has more cells than the header"));
        }
        let parsed =
            if is_list { list_row(header, record).map(|row| vec![row]) } else { matrix_rows(header, record) };
        rows.extend(parsed.map_err(|error| format!("line {line}: {error}"))?);
    }
    let longest_ms = rows.iter().map(|row| row.delay_ms).fold(0.0, f64::max);
    if longest_ms > 0.0 && longest_ms < 0.5 {
        return Err("all delays round to 0 ms; if they are in seconds, multiply them by 1000".to_owned());
    }
    merge_directions(&rows)
}

fn list_row(header: &csv::StringRecord, record: &csv::StringRecord) -> Result<LinkRow, String> {
    let mut cells = [""; COLUMNS.len()];
    let is_remark = |name: &str| REMARKS.contains(&name.to_lowercase().trim_end_matches('s'));
    for (name, cell) in header.iter().zip(record).filter(|(name, _)| !name.is_empty() && !is_remark(name)) {
        let column = COLUMNS.iter().position(|known| known.eq_ignore_ascii_case(name));
        cells[column
            .ok_or_else(|| format!("the column {name:?} is unknown; use {}", COLUMNS.join(", ")))?] = cell;
    }
    let [from, to, delay_ms, kbit_per_s, loss] = cells;
    if kbit_per_s.rsplit_once('.').is_some_and(|(_, digits)| digits.len() == 3) {
        return Err(format!("the point in {kbit_per_s:?} is ambiguous; write kbit_per_s as a whole number"));
    }
    Ok(LinkRow {
        from: from.to_owned(),
        to: to.to_owned(),
        delay_ms: number(delay_ms)?.ok_or("delay_ms is missing")?,
        kbit_per_s: number(kbit_per_s)?,
        loss_percent: number(loss)?.unwrap_or(0.0),
    })
}

/// The diagonal and the empty cells are skipped.
fn matrix_rows(header: &csv::StringRecord, record: &csv::StringRecord) -> Result<Vec<LinkRow>, String> {
    let (from, mut rows) = (&record[0], Vec::new());
    let diagonal = header.iter().zip(record).skip(1).find(|(to, _)| *to == from).map(|(_, cell)| cell);
    // A list without a header begins with a delay, and has the name of a site where a matrix has its diagonal.
    let is_list = header.iter().skip(2).all(|name| number(name).is_ok())
        && header.len() > 2
        && diagonal.is_some_and(|it| it != "-" && number(it).is_err());
    if is_list || !header.iter().skip(1).any(|name| name == from) {
        return Err(format!(
            "{from:?} has no column of delays. A matrix has the sites in its first row and column; a list has the header {}",
            COLUMNS.join(",")
        ));
    }
    for (to, cell) in header.iter().zip(record).skip(1).filter(|(to, _)| *to != from) {
        let row = |delay_ms| LinkRow {
            from: from.to_owned(),
            to: to.to_owned(),
            delay_ms,
            kbit_per_s: None,
            loss_percent: 0.0,
        };
        rows.extend(number(cell)?.map(row));
    }
    Ok(rows)
}

/// Accepts a decimal comma, unless it could separate thousands.
fn number(cell: &str) -> Result<Option<f64>, String> {
    if cell.is_empty() {
        return Ok(None);
    }
    if cell.rsplit_once(',').is_some_and(|(whole, digits)| digits.len() == 3 && whole != "0") {
        return Err(format!("the comma in {cell:?} is ambiguous; remove it, or write a decimal point"));
    }
    let number = cell.replace(',', ".").parse().ok().filter(|it: &f64| it.is_finite() && *it >= 0.0);
    number.map(Some).ok_or_else(|| format!("{cell:?} is not a number of at least 0; write it without a unit"))
}

/// A link that is given in both directions gets their mean delay, the lower bandwidth and the higher loss.
fn merge_directions(rows: &[LinkRow]) -> Result<Vec<NamedLink>, String> {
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
        let (delay_ms, loss) =
            (row.delay_ms.midpoint(reverse.delay_ms).round(), row.loss_percent.max(reverse.loss_percent));
        if delay_ms > DELAY_MS_MAX as f64 || loss.fract() != 0.0 || loss > 100.0 {
            return Err(format!(
                "the link from {:?} to {:?} needs a delay of at most {DELAY_MS_MAX} ms, and a loss in whole percent",
                row.from, row.to
            ));
        }
        let kbit_per_s = row.kbit_per_s.into_iter().chain(reverse.kbit_per_s).map(|it| it as u64).min();
        links.push(NamedLink {
            between,
            link: Link { delay_ms: delay_ms as u64, kbit_per_s, loss_percent: loss as u8 },
        });
    }
    Ok(links)
}

#[cfg(test)]
mod tests {
    use super::parse;

    fn links(text: &str) -> Vec<String> {
        let describe = |it: super::NamedLink| format!("{} {}", it.between.join("-"), it.link.delay_ms);
        parse(text).expect(text).into_iter().map(describe).collect()
    }

    #[test]
    fn a_matrix_and_a_list_give_the_same_links() {
        for text in [
            ",a,b,c\na,0,9,30\nb,11,0,20\nc,30,20,0\n",
            "site,a,b,c\na,-,10,30\nb,,n/a,20\n",
            "from,to,delay_ms,Remarks\na,b,10,fibre\na,c,30\nb,c,20,",
            "\u{feff}sep=;\r\n;a;b;c\r\na;0;9,8;30\r\nb;;0;20\r\n;;;\r\n",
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
            ("from,to,delay_ms\na,b,10ms", "line 2: \"10ms\" is not a number"),
            ("from;to;delay_ms;kbit_per_s\na;b;1;1,000", "ambiguous"),
            ("from,to,delay_ms\na,b,1,5", "more cells"),
            ("from,to,delay_ms\na,b,1\na,b,2", "twice"),
            ("from,to,delay_ms,loss\na,b,1,0.5", "whole percent"),
            ("a,b,10\nb,c,20", "has no column"),
            ("from;to;delay_ms;kbit_per_s\na;b;1;10.000", "ambiguous"),
            ("RTT,a,b\na,0,20", "halve them"),
            (",a,b\na,0,0.04", "in seconds"),
        ] {
            let Err(error) = parse(text) else { panic!("{text} was accepted") };
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
