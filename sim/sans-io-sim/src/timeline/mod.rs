//! A run as a page for a browser: what passed between clients and nodes, over time.

use serde::Serialize;

/// The page. It draws the data that replaces the mark.
const PAGE: &str = include_str!("timeline.html");
const MARK: &str = "@DATA@";

/// What the page draws. Times are in microseconds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Timeline {
    /// The name of the run.
    pub title: String,
    /// What is wrong, in a few words.
    pub verdict: String,
    /// The reason, in a sentence.
    pub because: String,
    /// The command that makes the run again.
    pub replay: String,
    /// The version of the program that was run.
    pub commit: Option<String>,
    /// How far the run was reduced.
    pub reduced: Option<String>,
    /// When the run began.
    pub from_us: u64,
    /// When it ended.
    pub until_us: u64,
    /// Clients and nodes, side by side.
    pub lanes: Vec<Lane>,
    /// What lasts.
    pub spans: Vec<Span>,
    /// What is sent.
    pub arrows: Vec<Arrow>,
    /// What happens at one place.
    pub marks: Vec<Mark>,
    /// What led to the failure, in the order of time.
    pub causes: Vec<Cause>,
}

/// A client or a node.
#[derive(Clone, Debug, Serialize)]
pub struct Lane {
    /// Its name.
    pub name: String,
    /// `client` or `node`.
    pub kind: &'static str,
}

/// Something that lasts.
#[derive(Clone, Debug, Serialize)]
pub struct Span {
    /// Whom it concerns. Empty for all.
    pub lanes: Vec<usize>,
    /// When it begins.
    pub from_us: u64,
    /// When it ends.
    pub until_us: u64,
    /// `connection`, `down` or `fault`.
    pub kind: &'static str,
    /// What it is, in a few words.
    pub label: String,
    /// More about it.
    pub detail: String,
}

/// Something that is sent.
#[derive(Clone, Debug, Serialize)]
pub struct Arrow {
    /// The lane that it comes from.
    pub from: usize,
    /// The lane that it goes to.
    pub to: usize,
    /// When it was sent.
    pub sent_us: u64,
    /// When it arrived, if it did.
    pub arrived_us: Option<u64>,
    /// What it is, in a few words.
    pub label: String,
    /// More about it.
    pub detail: String,
    /// Its place among the causes.
    pub cause: Option<usize>,
}

/// Something that happens at one place.
#[derive(Clone, Debug, Serialize)]
pub struct Mark {
    /// The lane.
    pub lane: usize,
    /// When it happens.
    pub at_us: u64,
    /// `disk`, `leader`, `event` or `violation`.
    pub kind: &'static str,
    /// What it is, in a few words.
    pub label: String,
    /// More about it.
    pub detail: String,
    /// Its place among the causes.
    pub cause: Option<usize>,
}

/// Something that led to the failure.
#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    /// When it happened.
    pub at_us: u64,
    /// What happened.
    pub text: String,
}

impl Timeline {
    /// The page, as one file that needs nothing else.
    ///
    /// # Panics
    /// Never: text and numbers can be written.
    pub fn page(&self) -> String {
        let data = serde_json::to_string(self).expect("it is text and numbers");
        // No text of a run may end the HTML element that holds the data.
        PAGE.replacen(MARK, &data.replace('<', "\\u003c"), 1)
    }
}
