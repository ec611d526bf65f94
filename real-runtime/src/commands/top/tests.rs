//! Renders recorded API responses, and compares the screens with snapshots.

use super::screen::{ColourTheme, draw};
use super::state::{ListData, ListKind, PollResult, ScreenState};
use super::text::text;
use insta::assert_snapshot;
use quorate_admin::admin_api::client::{ClientError, HttpError};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use serde_json::Value;
use std::io;

/// API responses at two points in time. One node is down, one shard has no quorum, and some client
/// identifiers contain characters that could corrupt a terminal.
const SCENE: &str = include_str!("tests/scene.json");

/// The state after pressing `keys` and then applying all responses in `SCENE`.
fn after(keys: &[KeyCode]) -> ScreenState {
    let mut state = ScreenState::new("127.0.0.1:9883".to_owned());
    for key in keys {
        state.on_key(KeyEvent::new(*key, KeyModifiers::NONE));
    }
    let scene: Vec<Value> = serde_json::from_str(SCENE).expect("JSON");
    for moment in scene {
        let part = |name: &str| moment[name].clone();
        let cluster = serde_json::from_value(part("cluster")).expect("a cluster");
        let list = match state.view {
            ListKind::Clients => ListData::Clients(serde_json::from_value(part("clients")).expect("clients")),
            ListKind::Sessions => {
                ListData::Sessions(serde_json::from_value(part("sessions")).expect("sessions"))
            }
        };
        let at_ms = moment["at_ms"].as_u64().expect("a time");
        state.apply(PollResult { at_ms, result: Ok((cluster, list)) });
    }
    state
}

/// Renders `state` to a terminal of the given size and returns its contents.
fn screen(state: &ScreenState, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("the test backend cannot fail");
    terminal.draw(|frame| draw(frame, state, ColourTheme::Colored)).expect("the test backend cannot fail");
    terminal.backend().to_string()
}

#[test]
fn overview_fits_on_a_small_terminal() {
    assert_snapshot!(screen(&after(&[]), 80, 24));
}

#[test]
fn sessions_are_listed_with_the_longest_queue_first() {
    assert_snapshot!(screen(&after(&[KeyCode::Tab]), 80, 18));
}

#[test]
fn failed_poll_keeps_the_last_data_and_shows_its_age() {
    let mut state = after(&[KeyCode::Char('/'), KeyCode::Char('x')]);
    state.now_ms = 9_000;
    let cause = HttpError::Connect(io::Error::other("Connection refused"));
    let error = ClientError::Request { address: state.address.clone(), cause };
    state.apply(PollResult { at_ms: 9_000, result: Err(error.into()) });
    assert_snapshot!(screen(&state, 80, 18));
}

#[test]
fn plain_text_is_not_truncated() {
    assert_snapshot!(text(&after(&[])));
}

#[test]
fn null_fields_are_accepted() {
    let session = r#"{"sessions": [{"client": "a", "messages": 3, "bytes": 9, "shard": null,
        "connected_to": null, "subscriptions": null, "expires_in_s": null}]}"#;
    let report = r#"{"nodes": [{"node": 1, "state": "up", "silent_s": null, "report":
        {"memory_bytes": null, "disk_free_bytes": null, "disk_total_bytes": null}}]}"#;
    let state = polled(report, session);
    assert_eq!(
        state.rows[0].iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
        "a - - 3 9 B - - -"
    );
}

/// The state after a single response, in the sessions view.
fn polled(cluster: &str, sessions: &str) -> ScreenState {
    let mut state = ScreenState::new("127.0.0.1:9883".to_owned());
    state.on_key(KeyEvent::new(KeyCode::Tab, KeyModifiers::NONE));
    let sessions = ListData::Sessions(serde_json::from_str(sessions).expect("sessions"));
    state.apply(PollResult {
        at_ms: 0,
        result: Ok((serde_json::from_str(cluster).expect("a cluster"), sessions)),
    });
    state
}

#[test]
fn architectures_without_quorums_report_no_quorum_loss() {
    let nodes = r#""nodes": [{"node": 1, "state": "up"}, {"node": 2, "state": "down"}]"#;
    let fields = r#""health": {"has_quorums": false}, "shards": [{"has_quorum": false}]"#;
    let text = text(&polled(&format!("{{{fields}, {nodes}}}"), "{}"));
    assert!(text.starts_with("1 of 2 nodes up\n") && !text.to_lowercase().contains("quorum"), "{text}");
}

#[test]
fn tolerance_problems_and_unknown_totals_are_shown() {
    let cluster = r#"{"nodes": [{"node": 1, "state": "up", "is_broken": true}],
        "shards": [{"has_quorum": true, "state": "no_leader"}],
        "health": {"tolerated_failures": {"configured": 2, "now": 0},
                   "problems": [{"node": 1, "text": "why"}], "missing_links": [[2, 3]]}}"#;
    let text = text(&polled(cluster, r#"{"total": 0, "is_complete": false}"#));
    for expected in [
        "0 of 1 node up, 1 of 1 shard WITHOUT LEADER\n",
        "\ntolerates 2 node failures as configured, 0 right now\n",
        "   1  broken",
        "\n! node 1 cannot serve: why\n! nodes 2 and 3 have no link\n",
        "\nsessions: unknown,",
    ] {
        assert!(text.contains(expected), "{expected:?} in {text}");
    }
}

#[test]
fn any_terminal_size_renders_and_plain_theme_has_no_colour() {
    let state = after(&[]);
    for (width, height) in [(1, 1), (3, 2), (10, 5), (80, 3), (20, 40), (300, 100)] {
        screen(&state, width, height);
        screen(&ScreenState::new(String::new()), width, height);
    }
    let mut terminal = Terminal::new(TestBackend::new(80, 24)).expect("the test backend cannot fail");
    terminal.draw(|frame| draw(frame, &state, ColourTheme::Plain)).expect("the test backend cannot fail");
    let is_plain = |cell: &ratatui::buffer::Cell| (cell.fg, cell.bg) == Default::default();
    assert!(terminal.backend().buffer().content().iter().all(is_plain));
}
