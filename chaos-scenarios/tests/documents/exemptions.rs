//! Reads the exemptions of each checker from the doc comment above its definition.

use chaos_scenarios::checkers;
use std::fmt::Write as _;
use std::path::Path;

const HEADING: &str = "/// Exemptions:\n";

/// The exemptions of all checkers, as Markdown. Panics if a checker has no list.
pub(crate) fn markdown() -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/checkers");
    let paths =
        [folder.join("causes"), folder.join("client"), folder.join("state"), folder.join("timing"), folder]
            .into_iter()
            .flat_map(|folder| std::fs::read_dir(folder).expect("the folder is there"))
            .map(|entry| entry.expect("readable").path());
    let files: Vec<String> = paths
        .filter(|path| path.is_file())
        .map(|path| std::fs::read_to_string(path).expect("readable"))
        .collect();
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
