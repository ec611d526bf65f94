//! Reads the exemptions of each checker from the doc comment above its definition.

use chaos_scenarios::check::checkers;
use std::fmt::Write as _;
use std::path::Path;

const HEADING: &str = "/// Exemptions:\n";

/// The exemptions of all checkers, as Markdown. Panics if a checker has no list.
pub(crate) fn markdown() -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("checkers/src/checkers");
    let files = sources(&folder);
    let mut text = String::new();
    for checker in checkers::ALL {
        let name = format!("    name: {:?},\n", checker.name);
        let definition = files.iter().flat_map(|file| file.split("\n\n")).find(|item| item.contains(&name));
        let Some((_, list)) = definition.and_then(|definition| definition.split_once(HEADING)) else {
            panic!(
                "checker {} lists no exemptions; add {HEADING:?} and a list above its definition",
                checker.name
            )
        };
        let _ = writeln!(text, "\n**{} {}**\n", checker.number, checker.name);
        for line in list.lines().map_while(|line| line.strip_prefix("/// ")) {
            let _ = writeln!(text, "{line}");
        }
    }
    text + "\n"
}

/// The contents of all files below `folder`.
fn sources(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).expect("the folder exists");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let read = |path: &Path| vec![std::fs::read_to_string(path).expect("readable")];
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { read(&path) }).collect()
}
