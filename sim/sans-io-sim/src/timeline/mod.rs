//! Renders a run as a sequence diagram in one self-contained HTML file.
//!
//! A [`Timeline`] is plain data, so any simulator can fill one. The page opens with the events that
//! explain the failure, and can also list all events or draw them to scale. The scripts are `model.js`
//! (events and their importance), `chart.js`, `panel.js` (selection and node state) and `controls.js`.

use serde::Serialize;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(
    include_str!("model.js"),
    include_str!("chart.js"),
    include_str!("panel.js"),
    include_str!("controls.js"),
);

/// The contents of a page. Times are in microseconds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Timeline {
    /// The name of the run.
    pub title: String,
    /// The result of the run, in a few words.
    pub verdict: String,
    /// The violation, in a sentence.
    #[serde(rename = "because")]
    pub reason: String,
    /// The command that replays the run.
    pub replay: String,
    /// The version of the program that was run.
    pub commit: Option<String>,
    /// The sizes of the run before and after shrinking, as text.
    pub reduced: Option<String>,
    /// The start of the run.
    pub from_us: u64,
    /// The end of the run.
    pub until_us: u64,
    /// The clients and nodes, from left to right.
    pub lanes: Vec<TimelineLane>,
    /// The periods to draw, such as active faults and node roles.
    pub spans: Vec<TimelineSpan>,
    /// The messages.
    pub arrows: Vec<MessageArrow>,
    /// The events that concern a single client or node.
    pub marks: Vec<TimelineMark>,
    /// The numbered steps of the report, in the order of time.
    pub causes: Vec<CausalEvent>,
    /// The optional parts of the page, such as the explanation of the failure and the nodes' states.
    pub annotations: TimelineAnnotations,
}

/// The optional parts of a [`Timeline`].
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TimelineAnnotations {
    /// The cause of the failure, in sentences. The page shows them at the top.
    pub explanation: Vec<String>,
    /// The indexes in [`Timeline::arrows`] of the messages that the violation names.
    pub guilty_arrows: Vec<usize>,
    /// The changes of the nodes' states, in the order of time.
    pub states: Vec<StateUpdate>,
    /// Paragraphs of text that the page shows below its legend.
    pub notes: Vec<String>,
}

/// One column of the sequence diagram: a client or a node.
#[derive(Clone, Debug, Serialize)]
pub struct TimelineLane {
    /// The name.
    pub name: String,
    /// `client` or `node`.
    pub kind: &'static str,
}

/// A period on the timeline, such as a fault, a downtime or a role.
#[derive(Clone, Debug, Serialize)]
pub struct TimelineSpan {
    /// The affected clients and nodes, as indexes into [`Timeline::lanes`]. Empty if all are affected.
    pub lanes: Vec<usize>,
    /// The start.
    pub from_us: u64,
    /// The end.
    pub until_us: u64,
    /// The kind of period: `connection`, `down`, `fault`, `role`, or `violation` for a violation that
    /// concerns no particular client or node.
    pub kind: &'static str,
    /// A short description. For a role, its name.
    pub label: String,
    /// The full description.
    pub detail: String,
}

/// A message.
#[derive(Clone, Debug, Serialize)]
pub struct MessageArrow {
    /// The sender's column in the diagram, as an index into [`Timeline::lanes`].
    pub from: usize,
    /// The receiver's column in the diagram, as an index into [`Timeline::lanes`].
    pub to: usize,
    /// The time of departure.
    pub sent_us: u64,
    /// The time of arrival, if the message arrived.
    pub arrived_us: Option<u64>,
    /// A short description.
    pub label: String,
    /// The full description.
    pub detail: String,
    /// The index in [`Timeline::causes`] of the step that shows this message.
    pub cause: Option<usize>,
}

/// An event that concerns a single client or node, drawn in its column of the diagram.
#[derive(Clone, Debug, Serialize)]
pub struct TimelineMark {
    /// The event's column in the diagram, as an index into [`Timeline::lanes`].
    pub lane: usize,
    /// The time.
    pub at_us: u64,
    /// One of:
    /// - `violation`: the event that shows the violation;
    /// - `diverged`: an applied entry at which replicas differ;
    /// - `fault`, `down`: the start of such a span; `end`: the end of such a span;
    /// - `loss`: unsynced data that a power loss undid;
    /// - `disk`: a completed sync; `disk-error`: a failed sync or write;
    /// - `leader`, `role`: a change to the highest role, whatever its name, or to another role;
    /// - `event`: any other event.
    pub kind: &'static str,
    /// A short description.
    pub label: String,
    /// The full description.
    pub detail: String,
    /// The index of the event in [`Timeline::causes`].
    pub cause: Option<usize>,
}

/// One of the numbered events that the failure report lists as leading to the failure.
#[derive(Clone, Debug, Serialize)]
pub struct CausalEvent {
    /// The time.
    pub at_us: u64,
    /// The description.
    pub text: String,
}

/// A change of the state of a node.
#[derive(Clone, Debug, Serialize)]
pub struct StateUpdate {
    /// The node's column in the diagram, as an index into [`Timeline::lanes`].
    pub lane: usize,
    /// The time.
    pub at_us: u64,
    /// The changed fields with their new values. `None` removes a field.
    pub fields: Vec<(String, Option<String>)>,
}

impl Timeline {
    /// Renders the page. It needs no other file and no network.
    ///
    /// # Panics
    /// Never: strings and numbers always serialize.
    pub fn page(&self) -> String {
        let data = serde_json::to_string(self).expect("strings and numbers serialize");
        // Escape `<`, so that text from the run cannot close the `<script>` element that holds the JSON.
        // Insert the JSON last, so that a placeholder such as `@STYLE@` inside it is not replaced.
        let data = data.replace('<', "\\u003c");
        PAGE.replacen("@STYLE@", STYLE, 1).replacen("@SCRIPT@", SCRIPT, 1).replacen("@DATA@", &data, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::Timeline;

    #[test]
    fn text_from_a_run_stays_inside_the_data_element() {
        let text = "</script><!-- <script> \"quoted\" 'single' \\ @SCRIPT@ @STYLE@ @DATA@";
        let mut timeline = Timeline { reason: text.to_owned(), ..Timeline::default() };
        timeline.annotations.explanation.push(text.repeat(1_000));
        let page = timeline.page();
        let data = page.split_once(r#"id="data">"#).unwrap().1.split_once("</script>").unwrap().0;
        assert!(!data.contains('<'));
        let data: serde_json::Value = serde_json::from_str(data).unwrap();
        assert_eq!(data["because"], text);
        assert_eq!(data["annotations"]["explanation"][0], text.repeat(1_000));
    }

    #[test]
    fn the_page_loads_nothing_and_parses_no_text_as_markup() {
        let page = Timeline::default().page();
        for forbidden in ["src=", "href=", "@import", "fetch(", "innerHTML", "@STYLE@", "@SCRIPT@", "@DATA@"]
        {
            assert!(!page.contains(forbidden), "the page contains {forbidden}");
        }
    }
}
