//! Tests `quorate top` in a tmux terminal.

use rustix::process::Signal;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use tests::http::MockServer;
use tests::installed::report_skipped;
use tests::{Workdir, poll_until, quorate_binary, send_signal};

/// The responses of a node with one client and one session.
fn answer(path: &str) -> (u16, String) {
    let body = match path.split('?').next() {
        Some("/api/v1/cluster") => {
            r#"{"cluster": "lab", "nodes": [{"node": 1, "state": "up", "report": {"connections": 1}}],
                "shards": [{"has_quorum": true}]}"#
        }
        Some("/api/v1/clients") => {
            r#"{"total": 1, "is_complete": true, "items": [{"client": "\u001b[2Jlamp", "node": 1}]}"#
        }
        Some("/api/v1/sessions") if path.ends_with("search=a+b") => {
            r#"{"total": 1, "is_complete": true, "items": [{"client": "found", "messages": 17}]}"#
        }
        Some("/api/v1/sessions") => {
            r#"{"total": 1, "is_complete": true, "items": [{"client": "logger", "messages": 17}]}"#
        }
        _ => return (400, String::new()),
    };
    (200, body.to_owned())
}

/// An 80x24 tmux terminal that runs a shell.
struct TmuxTerminal(Workdir);

impl TmuxTerminal {
    /// `None` if tmux is not installed.
    fn open() -> Option<Self> {
        if Command::new("tmux").arg("-V").output().is_err() {
            report_skipped("tmux is not installed");
            return None;
        }
        let terminal = TmuxTerminal(Workdir::new());
        terminal.tmux(&["new-session", "-d", "-x", "80", "-y", "24", "env PS1='$ ' sh"]);
        Some(terminal)
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        let socket = self.0.path("tmux");
        let mut tmux = Command::new("tmux");
        let done = tmux.args(["-f", "/dev/null", "-S"]).arg(socket).args(arguments).output();
        let done = done.expect("tmux can be started");
        assert!(done.status.success(), "{arguments:?}: {done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    fn press(&self, keys: &[&str]) {
        self.tmux(&[&["send-keys"], keys].concat());
    }

    /// Waits until `text` appears on the screen, and returns the whole screen.
    #[track_caller]
    fn expect(&self, text: &str) -> String {
        poll_until(|| self.tmux(&["capture-pane", "-p"]), |screen| screen.contains(text))
    }

    /// Waits until the program has exited with 0, and `stty` reports that input is echoed again.
    fn expect_restored(&self) -> String {
        self.expect("ended with 0");
        self.expect(" echo echoe ")
    }
}

impl Drop for TmuxTerminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

#[test]
fn top_moves_to_another_node_of_a_saved_connection() {
    static FAILED: AtomicUsize = AtomicUsize::new(1);
    let Some(terminal) = TmuxTerminal::open() else { return };
    let nodes = [0, 1].map(|index| {
        MockServer::start(move |path| match path {
            _ if FAILED.load(Ordering::Relaxed) == index => (503, String::new()),
            "/ready" => (200, String::new()),
            _ => (answer(path).0, answer(path).1.replace("lamp", &format!("lamp{index}"))),
        })
    });
    terminal.0.write("c.toml", format!("urls = {:?}", nodes.each_ref().map(MockServer::url)));
    let top =
        format!("{} top --connection {}", quorate_binary().display(), terminal.0.path("c.toml").display());
    terminal.press(&[&top, "Enter"]);
    terminal.expect("lamp0");
    FAILED.store(0, Ordering::Relaxed);
    terminal.expect("lamp1");
    terminal.press(&["q"]);
}

#[test]
fn screen_reacts_to_keys_and_terminal_is_restored_on_exit() {
    let Some(terminal) = TmuxTerminal::open() else { return };
    let node = MockServer::start(answer);
    let program = quorate_binary().display();
    let top = format!("{program} top --url {}; echo ended with $?; stty -a", node.url());
    terminal.press(&[&top, "Enter"]);
    let screen = terminal.expect("\\u{1b}[2Jlamp");
    assert!(screen.starts_with("lab: 1 of 1 node up, 1 shard, all with a quorum\n"), "{screen}");
    assert!(screen.trim_end().ends_with("tab sessions"), "{screen}");
    terminal.press(&["Tab"]);
    terminal.expect("logger");
    terminal.press(&["/", "a b", "Enter"]);
    terminal.expect("found");
    terminal.tmux(&["resize-window", "-x", "100", "-y", "30"]);
    terminal.press(&["q"]);
    let after = terminal.expect_restored();
    assert!(!after.contains("found"), "{after}");

    // The shell writes its PID to a file and then execs the program, so that the test can signal
    // it.
    let file = terminal.0.path("pid");
    let command = format!(
        "clear; sh -c 'echo $$ >{}; exec {program} top --url {}'; echo ended with $?; stty -a",
        file.display(),
        node.url()
    );
    terminal.press(&[&command, "Enter"]);
    terminal.expect("\\u{1b}[2Jlamp");
    send_signal(terminal.0.read("pid").trim().parse().expect("the file has a PID"), Signal::TERM);
    terminal.expect_restored();
}

#[test]
fn prints_plain_text_without_a_terminal() {
    let node = MockServer::start(answer);
    let finished = Workdir::new().run(&format!("top --url {}", node.url()));
    assert_eq!((finished.status.code(), &*finished.stderr), (Some(0), ""));
    assert!(finished.stdout.starts_with("lab: 1 of 1 node up"), "{}", finished.stdout);
    assert!(finished.stdout.contains("\n\\u{1b}[2Jlamp  "), "{}", finished.stdout);
    let unauthorized = MockServer::start(|_| (401, String::new()));
    let refused = Workdir::new().run(&format!("top --once --url {}", unauthorized.url()));
    refused.assert_error(1, "pass that file with --token-file");
}
