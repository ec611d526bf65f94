//! The lines by which `quorate serve` reports its progress on standard output.

/// A line of a node's standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusLine<'a> {
    /// `listening KIND ADDRESS`: a listener accepts connections.
    Listening {
        /// For example `mqtt`, `mqtts` or `peers`.
        kind: &'a str,
        /// The IP address and the port.
        address: &'a str,
    },
    /// `cluster ready`: the member knows a leader for every shard.
    ClusterReady,
    /// Any other line.
    Other,
}

impl<'a> StatusLine<'a> {
    /// Parses a line without its line ending.
    pub fn parse(line: &'a str) -> Self {
        match line.strip_prefix("listening ").and_then(|rest| rest.split_once(' ')) {
            Some((kind, address)) => StatusLine::Listening { kind, address },
            None if line == "cluster ready" => StatusLine::ClusterReady,
            None => StatusLine::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StatusLine;

    #[test]
    fn only_complete_lines_are_recognized() {
        let listening = StatusLine::Listening { kind: "mqtts", address: "[::1]:8883" };
        assert_eq!(StatusLine::parse("listening mqtts [::1]:8883"), listening);
        assert_eq!(StatusLine::parse("cluster ready"), StatusLine::ClusterReady);
        for line in ["", "listening mqtt", "cannot write cluster ready"] {
            assert_eq!(StatusLine::parse(line), StatusLine::Other);
        }
    }
}
