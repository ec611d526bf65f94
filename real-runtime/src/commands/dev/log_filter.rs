//! Selects the log lines of the nodes that `quorate dev` shows on a terminal.

use std::collections::BTreeSet;

/// Hides routine lines, and the repetitions of a warning by each node of a starting cluster.
#[derive(Default)]
pub(super) struct LogFilter {
    startup_warnings: BTreeSet<String>,
}

impl LogFilter {
    /// Whether to show `line`. Text without a level, such as a panic, is always shown.
    pub(super) fn admits(&mut self, line: &str, is_starting: bool) -> bool {
        let after_time = line.split_once(' ').map_or("", |(_, rest)| rest.trim_start());
        match after_time.split_once(' ') {
            Some(("TRACE" | "DEBUG" | "INFO", _)) => false,
            Some(("WARN", text)) if is_starting => self.startup_warnings.insert(text.to_owned()),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LogFilter;

    #[test]
    fn only_routine_lines_and_repeated_startup_warnings_are_hidden() {
        let mut filter = LogFilter::default();
        for (line, is_starting, is_shown) in [
            ("2027-01-04T10:00:00.000Z  INFO node: started", true, false),
            ("2027-01-04T10:00:00.000Z  WARN node: few files", true, true),
            ("2027-01-04T10:00:00.001Z  WARN node: few files", true, false),
            ("2027-01-04T10:00:09.000Z  WARN node: few files", false, true),
            ("2027-01-04T10:00:09.000Z ERROR node: INFO is a word", true, true),
            ("quorate: cannot listen", true, true),
        ] {
            assert_eq!(filter.admits(line, is_starting), is_shown, "{line}");
        }
    }
}
