//! `quorate top`: a live terminal view of a cluster.
//!
//! One thread [polls](poller) a node every second, and another waits for signals. Their messages
//! and the user's key presses update the [state], which [screen] renders.

mod history;
mod poller;
mod screen;
mod state;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod value;

use crate::commands::node_selector::{self, ConnectionOptions};
use clap::Args;
use quorate_admin::admin_api::failover::{CHOICE_TIMEOUT, FailoverClient};
use quorate_common::admin_types::v1::Role;
use quorate_common::error::Failure;
use quorate_node::node::run::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use screen::ColourTheme;
use state::{KeyAction, PollResult, ScreenState};
use std::future::poll_fn;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// How long to wait for a key press before checking for responses.
const KEY_POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// A message from a background thread to the UI thread.
#[derive(Debug)]
enum UiMessage {
    /// The address of the polled node, and the result.
    Polled(String, Box<PollResult>),
    /// A termination signal arrived.
    Stop,
}

const AFTER_HELP: &str = "Any node reports on the whole cluster. NO_COLOR=1 disables colours.";

/// Show a cluster's nodes, clients, sessions and alerts, refreshed every second
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TopOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print the status once as text and exit; the default without a terminal
    #[arg(long)]
    once: bool,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &TopOptions) -> Result<(), Failure> {
    run(node_selector::find(&options.connection, Role::Monitor)?, options.once)
}

/// Shows the cluster of `nodes`: interactively until the user quits, or once as
/// plain text if `is_once` is set or stdout is not a terminal.
///
/// # Errors
/// If the terminal cannot be used. In text mode, also if the node does not respond.
fn run(nodes: FailoverClient, is_once: bool) -> Result<(), Failure> {
    if is_once || !io::stdout().is_terminal() {
        return print(&nodes);
    }
    let state = ScreenState::new(nodes.first().address());
    let (sender, receiver) = channel();
    // Install signal handlers before entering raw mode, so that a signal cannot leave the terminal
    // in that mode.
    let (signals, runtime) = (runtime()?, runtime()?);
    let mut stop = {
        let _runtime_guard = signals.enter();
        StopSignals::install()
            .map_err(|error| Failure::run(format!("cannot install signal handlers: {error}")))?
    };
    let stop_sender = sender.clone();
    thread::spawn(move || {
        signals.block_on(poll_fn(|context| stop.poll_next(context)));
        // If the receiver is gone, the program is already exiting.
        let _ = stop_sender.send(UiMessage::Stop);
    });
    let (request_sender, requests) = channel();
    let first = state.request();
    thread::spawn(move || {
        poller::poll_node(&runtime, &nodes, first, &requests, |address, poll| {
            sender.send(UiMessage::Polled(address, Box::new(poll))).is_ok()
        });
    });
    // `try_init` installs a panic hook that restores the terminal.
    let result =
        ratatui::try_init().and_then(|mut terminal| show(&mut terminal, state, &receiver, &request_sender));
    ratatui::restore();
    result
        .map_err(|error| Failure::run(format!("cannot use this terminal: {error}; try `quorate top --once`")))
}

fn show(
    terminal: &mut DefaultTerminal,
    mut state: ScreenState,
    messages: &Receiver<UiMessage>,
    request_sender: &Sender<state::ListRequest>,
) -> io::Result<()> {
    let started = Instant::now();
    let theme = match std::env::var_os("NO_COLOR") {
        Some(set) if !set.is_empty() => ColourTheme::Plain,
        _ => ColourTheme::Colored,
    };
    loop {
        state.now_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        terminal.draw(|frame| screen::draw(frame, &state, theme))?;
        if event::poll(KEY_POLL_TIMEOUT)?
            && let Event::Key(key) = event::read()?
            && key.kind != KeyEventKind::Release
        {
            match state.on_key(key) {
                KeyAction::Redraw => {}
                KeyAction::Poll => request_sender.send(state.request()).map_err(io::Error::other)?,
                KeyAction::Quit => return Ok(()),
            }
        }
        for message in messages.try_iter() {
            match message {
                UiMessage::Polled(address, poll) => {
                    state.address = address;
                    state.apply(*poll);
                }
                UiMessage::Stop => return Ok(()),
            }
        }
    }
}

/// Prints the status once, as plain text. Polls twice, because rates need two samples.
fn print(nodes: &FailoverClient) -> Result<(), Failure> {
    let runtime = runtime()?;
    let client =
        runtime.block_on(nodes.choose(CHOICE_TIMEOUT)).map_err(|error| Failure::run(error.to_string()))?;
    let mut state = ScreenState::new(client.address());
    let started = Instant::now();
    for at in 0..2 {
        if at > 0 {
            thread::sleep(poller::INTERVAL);
        }
        let responses = runtime
            .block_on(poller::fetch(&client, &state.request()))
            .map_err(|error| Failure::run(error.to_string()))?;
        let at_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        state.apply(PollResult { at_ms, result: Ok(responses) });
    }
    match writeln!(io::stdout(), "{}", text::text(&state)) {
        // The reader, such as `head`, closed the pipe early. That is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| Failure::run(format!("cannot write to standard output: {error}"))),
    }
}

fn runtime() -> Result<Runtime, Failure> {
    Builder::new_current_thread().enable_all().build().map_err(|error| {
        Failure::run(format!(
            "cannot start the async runtime: {error}; check the resource limits of this process"
        ))
    })
}
