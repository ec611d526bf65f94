//! Tests the reading of whole CSV files.

use super::{CsvOptions, CsvSource};
use crate::export::describe_utc;
use broker_core::internal::archive::Row;
use jiff::tz::TimeZone;

const EIGHT: &str = "2026-01-31T08:00:00.000Z";

fn options(topic: &str) -> CsvOptions {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok();
    CsvOptions { topic: Some(topic.to_owned()), zone, ..CsvOptions::default() }
}

fn read(content: impl AsRef<[u8]>, options: &CsvOptions) -> Result<Vec<Row>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let source = CsvSource::open(file.path(), options).map_err(|error| error.to_string())?;
    let mut rows = Vec::new();
    let mut collect = |page| {
        rows.extend::<Vec<Row>>(page);
        Ok(())
    };
    source.read(&mut collect).unwrap();
    Ok(rows)
}

fn lines(content: impl AsRef<[u8]>, options: &CsvOptions) -> Vec<String> {
    let line = |row: &Row| {
        format!("{} {} {}", describe_utc(row.arrived_ms), row.topic, String::from_utf8_lossy(&row.payload))
    };
    read(content, options).unwrap().iter().map(line).collect()
}

#[test]
fn files_as_spreadsheets_save_them_give_the_same_reading() {
    let plain = "time,°C,id,note\n2026-01-31 09:00,-1234.50,007,\n";
    let files = [
        plain.into(),
        format!("\u{feff}{}", plain.replace('\n', "\r\n\r\n")).into(),
        plain.replace('\n', "\r").into(),
        format!("\u{feff}{}", plain.replace(',', "\t")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
        b"sep=;\nFreezer\nDatum;Uhrzeit;\xb0C;id;note\n31.01.2026;9:00:00;-1.234,50;007;\n;;;;".to_vec(),
    ];
    for file in files {
        assert_eq!(lines(file, &options("a")), [format!(r#"{EIGHT} a {{"°C":-1234.50,"id":"007"}}"#)]);
    }
}

#[test]
fn all_spellings_of_a_time_agree() {
    let times = "1769846400|1769846400.0004|1769846400000|1769846400000000|1769846400000000999|\
                 2026-01-31T10:00+02:00|2026-01-31 08:00:00 UTC|2026-01-31 07:00:00 -0100|2026/1/31 9:00:00,000|\
                 1/31/2026 9:00 AM|31-01-2026 09:00";
    for time in times.split('|') {
        assert_eq!(lines(format!("Time;v\n{time};1\n"), &options("a")), [format!("{EIGHT} a 1")], "{time}");
    }
    let decided_later = lines("time,v\n01/02/2026 01:00,1\n13/02/2026 01:00,2", &options("a"));
    assert_eq!(decided_later[0], "2026-02-01T00:00:00.000Z a 1");
}

#[test]
fn errors_name_the_line_and_the_remedy() {
    for (file, line, remedy) in [
        ("time,v\r\n\r\n01/02/2026 08:00,1\r\n", 3, "--time-format '%d/%m/%Y %H:%M'"),
        ("time,v\n13/02/2026,1\n\n02/13/2026,1", 4, "unlike other rows"),
        ("time,v\n12.5,1\n", 2, "--time-format"),
        ("time,v\n9769846400,1\n", 2, "in the future"),
        ("time,v\n2026-03-29 02:30,1\n", 2, "skips"),
        ("time,v\n2025-10-26 02:30,1\n2025-10-26 03:30,1\n", 2, "--repeated-hour"),
        ("time,v\n2025-10-26 03:00,1\n2025-10-26 02:00,1\n2025-10-26 02:00,1\n", 3, "--repeated-hour"),
        ("time;v\n1769846400;1,234\n", 2, "--decimal-mark"),
        ("time,v\n1769846400,21,5\n", 2, "no name"),
        ("time,v\n1769846400,\"a\n1769846401,b\n", 2, "unclosed quotation mark"),
        ("time,timestamp,v\n", 1, "--time-column"),
        ("time,v,v\n", 1, "rename"),
    ] {
        let error = read(file, &options("a")).unwrap_err();
        assert!(error.contains(&format!("line {line}: ")) && error.contains(remedy), "{file}: {error}");
    }
    let without_zone = read("time,topic,v\n2026-01-31 09:00,a,1", &CsvOptions::default());
    assert!(without_zone.unwrap_err().contains("--time-zone"));
}

#[test]
fn the_order_of_the_rows_decides_a_repeated_hour() {
    for (clocks, step_min) in [("01:30 02:00 02:30 02:00 02:30 03:00", 30), ("01:00 02:00 02:00 03:00", 60)] {
        let rows = Vec::from_iter(clocks.split(' ').map(|clock| format!("2025-10-26 {clock},1\n")));
        let rows = read(format!("time,v\n{}", rows.concat()), &options("a")).unwrap();
        assert!(rows.windows(2).all(|pair| pair[1].arrived_ms - pair[0].arrived_ms == step_min * 60_000));
    }
}

#[test]
fn identical_rows_get_distinct_ids_that_do_not_depend_on_their_lines() {
    let rows = read("time,v\n1769846400,1\n1769846401,2\n1769846400,1\n", &options("a")).unwrap();
    assert!(rows[0].id < rows[1].id && rows[1].id < 0);
    assert_eq!(rows, read("time,v\n1769846401,2\n1769846400,1\n1769846400,1\n", &options("a")).unwrap());
}

#[test]
fn influxdb_tables_have_their_own_headers() {
    let first =
        "name,time,host,value\nkiln,1769846400000000000,a,950\nname,host,time,x,y\nair,b,1769846400,1,\n";
    assert_eq!(
        lines(first, &options("{name}/{host}")),
        [format!(r#"{EIGHT} air/b {{"x":1}}"#), format!("{EIGHT} kiln/a 950")]
    );
    let second = format!(
        "#datatype,string,long,dateTime:RFC3339,double,string,string\n#default,_result,,,,,\n\
         ,result,table,_time,_value,_field,_measurement\n,,0,{EIGHT},9.50,watts,kiln\n"
    );
    assert_eq!(lines(&second, &options("{_measurement}")), [format!(r#"{EIGHT} kiln {{"watts":9.50}}"#)]);
    assert_eq!(lines(&second, &options("{_measurement}/{_field}")), [format!("{EIGHT} kiln/watts 9.50")]);
}

#[test]
fn an_export_gives_back_its_messages() {
    let header = "time;topic;payload;payload_base64;qos;retain;properties;arrived";
    for (cells, is_raw, payload) in [
        ("21,50;", false, &b"21.50"[..]),
        ("'21,5;", false, b"21,5"),
        ("''a,'=1;", false, b"'a,=1"),
        ("'007;", true, b"'007"),
        (" a ;", false, b" a "),
        (";", false, b""),
        (";'+/8=", false, b"\xfb\xff"),
    ] {
        let file = format!("{header}\n2020-01-01T00:00:00Z;a;{cells};1;TRUE;{{}};{EIGHT}\n");
        let row = read(file, &CsvOptions { is_raw, ..CsvOptions::default() }).unwrap().remove(0);
        assert_eq!((&*row.payload, row.qos, row.retain), (payload, 1, true), "{cells}");
        assert_eq!((&*describe_utc(row.arrived_ms), row.properties.as_deref()), (EIGHT, Some("{}")));
    }
}

#[test]
fn a_retyped_export_is_still_an_export() {
    let file = format!("Time, Topic, Payload, Payload Base64\n{EIGHT}, a, 21.5, \n");
    assert_eq!(lines(file, &CsvOptions::default()), [format!("{EIGHT} a 21.5")]);
}
