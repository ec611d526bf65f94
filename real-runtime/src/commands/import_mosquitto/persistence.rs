//! Finds and reads `mosquitto.db`.

use super::directive::Section;
use super::locator::{Locator, unreadable};
use broker_core::internal::backup::mosquitto::{Database, MAGIC};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The database that the command line selects.
pub(super) enum DatabaseChoice {
    Configured,
    File(PathBuf),
    None,
}

pub(super) fn read(
    global: &Section,
    choice: &DatabaseChoice,
    locator: &Locator,
) -> Result<Option<Database>, Failure> {
    let (directory, name) = (global.single("persistence_location")?, global.single("persistence_file")?);
    let enabled = global.enabled("persistence")?;
    if let Some(line) = global.peek("persistence").filter(|_| enabled.is_none()) {
        line.note("Quorate always stores durable sessions and retained messages");
    }
    match (choice, enabled) {
        (DatabaseChoice::File(path), _) => parse(path).map(Some).map_err(|why| Failure::run(plain(&why))),
        (DatabaseChoice::Configured, Some(line)) => {
            let directory = directory.map_or(".", |line| line.value.trim_end_matches(['/', '\\']));
            let written = format!("{directory}/{}", name.map_or("mosquitto.db", |line| &line.value));
            let written = written.strip_prefix("./").unwrap_or(&written);
            let path = locator.try_find(line, written)?;
            if path.is_none() {
                line.note(format!("cannot find {written:?}, so no sessions and messages are imported"));
            }
            path.map(|path| parse(&path).map_err(|why| line.error(why))).transpose()
        }
        (DatabaseChoice::Configured | DatabaseChoice::None, _) => Ok(None),
    }
}

/// Whether the configuration has a database that the command line neither replaces nor excludes.
pub(super) fn is_expected(global: &Section, choice: &DatabaseChoice) -> Result<bool, Failure> {
    Ok(matches!(choice, DatabaseChoice::Configured) && global.boolean("persistence", false)?)
}

fn parse(path: &Path) -> Result<Database, String> {
    let bytes = load(path).map_err(|error| unreadable(path, &error))?;
    Database::parse(bytes.into()).map_err(|error| {
        format!(
            "{}: {error}; copy it again after mosquitto has stopped, or do without it with --no-database",
            path.display()
        )
    })
}

/// Reads the whole file, or only its beginning if it is of another kind.
fn load(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    (&mut file).take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes == MAGIC {
        file.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
