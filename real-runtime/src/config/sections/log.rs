//! The `[log]` section: log level and format.

use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use tracing::level_filters::LevelFilter;

/// The log areas, each of which can have its own level. `docs/reference/events.md` lists the area of every
/// event.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum LogLevel {
    /// Logging is disabled.
    Off,
    /// Serious failures, including those that stop the broker.
    Error,
    /// Problems that an operator should investigate.
    Warn,
    /// Starts, stops and refused clients.
    #[default]
    Info,
    /// Every connection and every message that was not delivered.
    Debug,
    /// Every disk write.
    Trace,
    /// A default level with per-area overrides.
    ByArea(AreaLevels),
}

/// A default log level with per-area overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AreaLevels {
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

const LEVELS: [(&str, LogLevel, LevelFilter); 6] = [
    ("off", LogLevel::Off, LevelFilter::OFF),
    ("error", LogLevel::Error, LevelFilter::ERROR),
    ("warn", LogLevel::Warn, LevelFilter::WARN),
    ("info", LogLevel::Info, LevelFilter::INFO),
    ("debug", LogLevel::Debug, LevelFilter::DEBUG),
    ("trace", LogLevel::Trace, LevelFilter::TRACE),
];

impl LogLevel {
    /// The default level, for areas without an override.
    pub(crate) fn rest(self) -> LevelFilter {
        match self {
            LogLevel::ByArea(levels) => levels.rest,
            plain => {
                let known = LEVELS.into_iter().find(|(_, level, _)| *level == plain);
                known.expect("all others are listed").2
            }
        }
    }

    /// The areas that have an override, with their levels.
    pub(crate) fn areas(self) -> impl Iterator<Item = (&'static str, LevelFilter)> {
        let areas = match self {
            LogLevel::ByArea(levels) => levels.areas,
            _ => Default::default(),
        };
        LOG_AREAS.into_iter().zip(areas).filter_map(|(area, level)| Some((area, level?)))
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut rest, mut areas) = (None, [None; LOG_AREAS.len()]);
        for part in text.split(',').map(str::trim) {
            let (place, wanted) = match part.split_once('=') {
                None => (&mut rest, part),
                Some((area, wanted)) => (&mut areas[place_of(area.trim())?], wanted.trim()),
            };
            if place.replace(level(wanted)?).is_some() {
                return Err(format!(
                    "`{part}` comes after another level for the same; leave one of them out"
                ));
            }
        }
        let rest = rest.unwrap_or(LevelFilter::INFO);
        let plain = LEVELS.into_iter().find(|(_, _, filter)| *filter == rest).map(|(_, level, _)| level);
        Ok(match plain {
            Some(plain) if areas.iter().all(Option::is_none) => plain,
            _ => LogLevel::ByArea(AreaLevels { rest, areas }),
        })
    }
}

fn level(name: &str) -> Result<LevelFilter, String> {
    let known = LEVELS.into_iter().find(|(known, ..)| *known == name);
    known.map(|(.., filter)| filter).ok_or_else(|| {
        let names = LEVELS.map(|(name, ..)| name).join(", ");
        format!("`{name}` is no level; the levels are {names}, and an area can have its own, as in \"info,peers=debug\"")
    })
}

fn place_of(area: &str) -> Result<usize, String> {
    let place = LOG_AREAS.iter().position(|known| *known == area);
    place.ok_or_else(|| format!("`{area}` is no area of the log; the areas are {}", LOG_AREAS.join(", ")))
}

impl TryFrom<String> for LogLevel {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<LogLevel> for String {
    fn from(level: LogLevel) -> Self {
        level.to_string()
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name =
            |filter| LEVELS.into_iter().find(|(.., known)| *known == filter).map_or("", |(name, ..)| name);
        f.write_str(name(self.rest()))?;
        self.areas().try_for_each(|(area, level)| write!(f, ",{area}={}", name(level)))
    }
}

#[cfg(test)]
mod tests {
    use super::{LevelFilter, LogLevel};

    #[test]
    fn parses_default_and_per_area_levels() {
        let read = |text: &str| text.parse::<LogLevel>();
        assert_eq!(read("warn"), Ok(LogLevel::Warn));
        let peers = read("info,peers=debug").expect("a level");
        assert_eq!(
            (peers.rest(), peers.areas().collect()),
            (LevelFilter::INFO, vec![("peers", LevelFilter::DEBUG)])
        );
        assert_eq!(read(" peers = debug "), Ok(peers), "the rest is at info");
        assert_eq!(read(&peers.to_string()), Ok(peers));
        for (wrong, why) in [
            ("", "`` is no level"),
            ("loud", "`loud` is no level; the levels are off, error, warn, info, debug, trace"),
            ("peers=loud", "`loud` is no level"),
            ("sockets=info", "`sockets` is no area of the log; the areas are alerts, auth, clients"),
            ("info,warn", "`warn` comes after another level"),
            ("auth=info,auth=off", "`auth=off` comes after another level"),
        ] {
            let said = read(wrong).expect_err(wrong);
            assert!(said.starts_with(why), "{said}");
        }
    }
}
