//! The `[log]` section: log level and format.

use crate::config::schema::section;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use tracing::level_filters::LevelFilter;

/// The log areas, each of which can have its own level. `docs/reference/events.md` lists the area
/// of every event.
pub const LOG_AREAS: [&str; 9] =
    ["alerts", "auth", "clients", "monitoring", "node", "peers", "shards", "storage", "tls"];

section! {
    name = "log";

    /// Logging. Quorate reads this section at startup and on SIGHUP.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct LogOptions {
        /// The minimum level logged to standard error: "off", "error", "warn", "info", "debug"
        /// (every connection, every undelivered message) or "trace". Each area can have its own
        /// level, as in "info,peers=debug"; `docs/reference/events.md` lists the area of each
        /// event.
        pub level: LogLevel,
        /// "text" for human-readable lines, "json" for one JSON object per line.
        pub format: LogFormat,
    }
}

/// The value of `log.level`: a default level with optional per-area overrides, such as
/// `info,peers=debug`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
pub struct LogLevel {
    rest: LevelFilter,
    /// The overrides, indexed like [`LOG_AREAS`].
    areas: [Option<LevelFilter>; LOG_AREAS.len()],
}

/// The value of `log.format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

const LEVELS: [LevelFilter; 6] = [
    LevelFilter::OFF,
    LevelFilter::ERROR,
    LevelFilter::WARN,
    LevelFilter::INFO,
    LevelFilter::DEBUG,
    LevelFilter::TRACE,
];

impl Default for LogLevel {
    fn default() -> Self {
        LogLevel::all(LevelFilter::INFO)
    }
}

impl LogLevel {
    /// Logs every connection and every message that was not delivered.
    pub const DEBUG: Self = LogLevel::all(LevelFilter::DEBUG);

    const fn all(level: LevelFilter) -> Self {
        LogLevel { rest: level, areas: [None; LOG_AREAS.len()] }
    }

    /// Parses a value of `log.level`.
    pub(crate) fn parse(text: &str) -> Result<Self, ParseLogLevelError> {
        let (mut rest, mut areas) = (None, [None; LOG_AREAS.len()]);
        for part in text.split(',').map(str::trim) {
            let (slot, name) = match part.split_once('=') {
                None => (&mut rest, part),
                Some((area, name)) => (&mut areas[area_index(area.trim())?], name.trim()),
            };
            if slot.replace(level(name)?).is_some() {
                return Err(ParseLogLevelError::Duplicate(part.to_owned()));
            }
        }
        Ok(LogLevel { rest: rest.unwrap_or(LevelFilter::INFO), areas })
    }

    /// The default log level, which applies to the log areas that have no level of their own.
    pub fn rest(self) -> LevelFilter {
        self.rest
    }

    /// The areas that have an override, with their levels.
    pub fn areas(self) -> impl Iterator<Item = (&'static str, LevelFilter)> {
        LOG_AREAS.into_iter().zip(self.areas).filter_map(|(area, level)| Some((area, level?)))
    }
}

/// The error returned when a value of `log.level` is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseLogLevelError {
    #[error(
        "`{0}` is not a log level; the levels are {levels}, and an area can have its own, as in \
         \"info,peers=debug\"",
        levels = LEVELS.map(|level| level.to_string()).join(", ")
    )]
    UnknownLevel(String),
    #[error("`{0}` is not a log area; the areas are {areas}", areas = LOG_AREAS.join(", "))]
    UnknownArea(String),
    /// The given part of the comma-separated value sets the default level, or the level of an area,
    /// a second time.
    #[error("`{0}` sets a level that is already set; remove one of the two")]
    Duplicate(String),
}

fn level(name: &str) -> Result<LevelFilter, ParseLogLevelError> {
    let known = LEVELS.into_iter().find(|known| known.to_string() == name);
    known.ok_or_else(|| ParseLogLevelError::UnknownLevel(name.to_owned()))
}

fn area_index(area: &str) -> Result<usize, ParseLogLevelError> {
    let index = LOG_AREAS.iter().position(|known| *known == area);
    index.ok_or_else(|| ParseLogLevelError::UnknownArea(area.to_owned()))
}

impl<'de> Deserialize<'de> for LogLevel {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        LogLevel::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

impl From<LogLevel> for String {
    fn from(level: LogLevel) -> Self {
        level.to_string()
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.rest)?;
        self.areas().try_for_each(|(area, level)| write!(f, ",{area}={level}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{LevelFilter, LogLevel};

    #[test]
    fn parses_default_and_per_area_levels() {
        let read = |text: &str| LogLevel::parse(text);
        assert_eq!(read("warn"), Ok(LogLevel::all(LevelFilter::WARN)));
        let peers = read("info,peers=debug").expect("a level");
        assert_eq!(
            (peers.rest(), peers.areas().collect()),
            (LevelFilter::INFO, vec![("peers", LevelFilter::DEBUG)])
        );
        assert_eq!(read(" peers = debug "), Ok(peers), "other areas default to info");
        assert_eq!(read(&peers.to_string()), Ok(peers));
        for (wrong, why) in [
            ("", "`` is not a log level"),
            ("loud", "`loud` is not a log level; the levels are off, error, warn, info, debug, trace"),
            ("peers=loud", "`loud` is not a log level"),
            ("sockets=info", "`sockets` is not a log area; the areas are alerts, auth, clients"),
            ("info,warn", "`warn` sets a level that is already set"),
            ("auth=info,auth=off", "`auth=off` sets a level that is already set"),
        ] {
            let message = read(wrong).expect_err(wrong).to_string();
            assert!(message.starts_with(why), "{message}");
        }
    }
}
