//! Finds and reads `mosquitto.db`.

use super::conf::MosquittoConf;
use super::directive::MosquittoOptionLine;
use super::locator::{FileLocator, unreadable};
use super::plugins::SQLITE;
use broker_core::internal::backup::mosquitto::{Database, DatabaseError};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The default of `--database-mib-max`.
pub(super) const DATABASE_MIB_DEFAULT: u32 = 4_096;
/// The size of the file's beginning, which is checked before the rest is loaded.
const SAMPLE_BYTES: u64 = 1 << 20;

const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
/// How to convert SQLite persistence to `mosquitto.db`. Mosquitto does not start with both kinds of
/// persistence, but accepts `persistence true` in a reload.
const SQLITE_RECIPE: &str = "the import cannot read SQLite; add `persistence true` while mosquitto runs, \
                             send it SIGHUP, stop it so that it writes mosquitto.db, and import again";

/// The database that the command line selects.
pub(super) enum PersistenceFileChoice {
    Configured,
    File(PathBuf),
    None,
}

pub(super) fn read(
    conf: &MosquittoConf,
    choice: &PersistenceFileChoice,
    mib_max: u32,
    locator: &FileLocator,
) -> Result<Option<Database>, Failure> {
    let database = read_chosen(conf, choice, mib_max, locator)?;
    if let Some(line) = sqlite_plugin(conf) {
        line.note(match database {
            None => SQLITE_RECIPE,
            Some(_) => {
                "only mosquitto.db is imported, which lacks the plugin's wills and shared subscriptions"
            }
        });
    }
    Ok(database)
}

fn read_chosen(
    MosquittoConf { global, .. }: &MosquittoConf,
    choice: &PersistenceFileChoice,
    mib_max: u32,
    locator: &FileLocator,
) -> Result<Option<Database>, Failure> {
    let (directory, name) = (global.single("persistence_location")?, global.single("persistence_file")?);
    let enabled = global.enabled("persistence")?;
    if let Some(line) = global.peek("persistence").filter(|_| enabled.is_none()) {
        line.note("Quorate always stores durable sessions and retained messages");
    }
    match (choice, enabled) {
        (PersistenceFileChoice::File(path), _) => {
            parse(path, mib_max).map(Some).map_err(|why| Failure::run(plain(&why)))
        }
        (PersistenceFileChoice::Configured, Some(line)) => {
            let directory = directory.map_or(".", |line| line.value.trim_end_matches(['/', '\\']));
            let written = format!("{directory}/{}", name.map_or("mosquitto.db", |line| &line.value));
            let written = written.strip_prefix("./").unwrap_or(&written);
            let path = locator.try_find(line, written)?;
            if path.is_none() {
                line.note(format!("cannot find {written:?}, so no sessions and messages are imported"));
            }
            path.map(|path| parse(&path, mib_max).map_err(|why| line.error(why))).transpose()
        }
        (PersistenceFileChoice::Configured | PersistenceFileChoice::None, _) => Ok(None),
    }
}

/// Whether the configuration has a database that the command line neither replaces nor excludes.
pub(super) fn is_expected(conf: &MosquittoConf, choice: &PersistenceFileChoice) -> Result<bool, Failure> {
    let is_configured = conf.global.boolean("persistence", false)? || sqlite_plugin(conf).is_some();
    Ok(matches!(choice, PersistenceFileChoice::Configured) && is_configured)
}

fn sqlite_plugin(conf: &MosquittoConf) -> Option<&MosquittoOptionLine> {
    [&conf.global, &conf.default_listener]
        .into_iter()
        .chain(&conf.listeners)
        .find_map(|section| section.peek(SQLITE))
}

fn parse(path: &Path, mib_max: u32) -> Result<Database, String> {
    let failed = |error: io::Error| unreadable(path, &error);
    let refused = |why: &str| format!("{}: {why}, or do without it with --no-database", path.display());
    let damaged =
        |error: DatabaseError| refused(&format!("{error}; copy it again after mosquitto has stopped"));
    let too_large = || {
        refused(&format!(
            "the database exceeds the limit of {mib_max} MiB, and the import holds it in memory; raise \
             --database-mib-max on a machine with enough memory"
        ))
    };
    let (file, bytes_max) = (File::open(path).map_err(failed)?, u64::from(mib_max) << 20);
    // A pipe reports a size of 0, so the read below enforces the limit as well.
    let size = file.metadata().map_err(failed)?.len();
    if size > bytes_max {
        return Err(too_large());
    }
    let (mut file, mut bytes) = (file.take(bytes_max + 1), Vec::new());
    (&mut file).take(SAMPLE_BYTES).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.starts_with(SQLITE_MAGIC) {
        return Err(refused(&format!("{}: {SQLITE_RECIPE}", DatabaseError::NotADatabase)));
    }
    match Database::parse(bytes.clone().into()) {
        Ok(_) | Err(DatabaseError::Truncated(_)) => {}
        Err(error) => return Err(damaged(error)),
    }
    let rest = usize::try_from(size).unwrap_or(usize::MAX).saturating_sub(bytes.len());
    bytes.try_reserve_exact(rest).map_err(|_| {
        refused(&format!("its {} MiB do not fit into memory; import it on a larger machine", size >> 20))
    })?;
    file.read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > bytes_max {
        return Err(too_large());
    }
    Database::parse(bytes.into()).map_err(damaged)
}
