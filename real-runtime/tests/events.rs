//! Tests that `docs/reference/events.md` lists every log event of the code, with the right area and level.

#![cfg(not(madsim))]

use quorate_common::config::LOG_AREAS;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// A log event: its area (the tracing target), level and name.
type LogEventSpec = (String, String, String);

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

#[test]
fn events_doc_lists_every_log_event() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut logged = BTreeSet::new();
    for folder in ["src", "admin/src", "common/src", "loadgen/src", "node/src", "recorder/src", "server/src"]
    {
        read_folder(&root.join(folder), &mut logged);
    }
    assert!(logged.len() > 60, "too few log events were found in the sources");
    for (area, _, name) in &logged {
        assert!(LOG_AREAS.contains(&area.as_str()), "{name}: `{area}` is not in config::LOG_AREAS");
    }
    let page = fs::read_to_string(root.join("../docs/reference/events.md")).expect("the file exists");
    let documented = entries(&page);
    let missing: Vec<_> = logged.difference(&documented).collect();
    assert!(missing.is_empty(), "docs/reference/events.md has no entry for {missing:#?}");
    let obsolete: Vec<_> = documented.difference(&logged).collect();
    assert!(obsolete.is_empty(), "docs/reference/events.md lists events that nothing logs: {obsolete:#?}");
}

#[test]
fn events_doc_lists_every_alert() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("../docs/reference/events.md")).expect("the file exists");
    let rules = fs::read_to_string(root.join("admin/src/alerts/rules.rs")).expect("the file exists");
    let alerts: Vec<&str> =
        rules.split(" add(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(alerts.len() > 5, "too few alerts were found");
    for alert in alerts {
        assert!(
            page.contains(&format!("\n| `{alert}` | ")),
            "docs/reference/events.md does not explain {alert}"
        );
    }
}

/// Parses the table rows of the page. The heading above a row gives its area.
fn entries(page: &str) -> BTreeSet<LogEventSpec> {
    let mut area = "";
    let mut entries = BTreeSet::new();
    for line in page.lines() {
        area = line.strip_prefix("## ").unwrap_or(area);
        let mut cells = line.split(" | ");
        let name = cells.next().and_then(|cell| cell.strip_prefix("| `")?.strip_suffix('`'));
        if let (Some(name), Some(level)) = (name, cells.next().filter(|level| LEVELS.contains(level))) {
            entries.insert((area.to_owned(), level.to_owned(), name.to_owned()));
        }
    }
    entries
}

fn read_folder(folder: &Path, logged: &mut BTreeSet<LogEventSpec>) {
    for entry in fs::read_dir(folder).expect("the folder is readable") {
        let path = entry.expect("the folder is readable").path();
        let name = path.file_name().and_then(|name| name.to_str()).expect("the name is UTF-8");
        if path.is_dir() && !["bench", "tests"].contains(&name) {
            read_folder(&path, logged);
        } else if name.ends_with(".rs") && name != "tests.rs" {
            let text = fs::read_to_string(&path).expect("the file is UTF-8");
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            LEVELS.iter().for_each(|level| logged.extend(lines_of(&path, code, level)));
        }
    }
}

/// Finds the log macro calls of `level` in `code`. Each must start with `name:` and `target:`.
fn lines_of(path: &Path, code: &str, level: &str) -> Vec<LogEventSpec> {
    let prefix = format!("{level}!(");
    let calls = code.split(&prefix).skip(1);
    let entry = |call: &str| {
        let mut words = call.split('"');
        let labels = [words.next()?.trim(), words.next()?, words.next()?, words.next()?];
        let ["name:", name, ", target:" | ", target: ", area] = labels else { return None };
        Some((area.to_owned(), level.to_owned(), name.to_owned()))
    };
    calls
        .map(|call| {
            entry(call).unwrap_or_else(|| {
                let start: String = call.chars().take(60).collect();
                panic!(
                    "{}: begin `{level}!({start}` with `name: \"...\", target: \"...\",`, and add it to docs/reference/events.md",
                    path.display()
                )
            })
        })
        .collect()
}
