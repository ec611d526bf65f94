//! A bounded queue of lines, and the thread that writes them to a sink that may block.
//!
//! While the sink keeps up, [`LineQueue::push`] waits for the write, so a line precedes the caller's
//! next action and survives a crash. A token bucket limits the time spent waiting. A full queue drops
//! its oldest lines, because the last lines explain why a process has stopped.

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// Capacity of a queue. The newest line is kept even if it is longer.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// Maximum time that a caller waits for one line, and the burst size of the token bucket.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// In the long run, callers wait for at most this fraction of the time: 2 %.
const WAIT_DIVISOR: u32 = 50;

/// The sending end of a queue. Its thread runs until the process exits.
pub struct LineQueue {
    shared: Arc<SharedLineQueue>,
    writer: ThreadId,
}

struct SharedLineQueue {
    sink: Box<dyn Fn(&str) + Send + Sync>,
    state: Mutex<QueueState>,
    line_queued: Condvar,
    line_written: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: VecDeque<String>,
    bytes: usize,
    /// The sequence number of the newest line.
    pushed: u64,
    /// All lines up to this sequence number are written or dropped.
    completed: u64,
    dropped: u64,
    /// Whether a flush has timed out since the last write.
    is_stalled: bool,
    /// The time at which the token bucket is full again.
    refilled_at: Option<Instant>,
}

impl LineQueue {
    /// Starts the thread `name`, which passes each line to `sink`. In place of dropped lines it calls
    /// `on_dropped` with their number, which may push a line of its own.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(name: &str, sink: Box<dyn Fn(&str) + Send + Sync>, on_dropped: fn(u64)) -> io::Result<Self> {
        let (state, line_queued, line_written) = Default::default();
        let shared = Arc::new(SharedLineQueue { sink, state, line_queued, line_written });
        let for_writer = shared.clone();
        let writer =
            thread::Builder::new().name(name.to_owned()).spawn(move || for_writer.run(on_dropped))?;
        Ok(LineQueue { shared, writer: writer.thread().id() })
    }

    /// Queues `line`.
    pub fn push(&self, line: &str) {
        // A report of dropped lines bypasses the queue, where it could be dropped too.
        if self.is_writer() {
            return (self.shared.sink)(line);
        }
        let mut state = self.shared.lock();
        let was_idle = state.completed == state.pushed;
        state.push(line);
        self.shared.line_queued.notify_one();
        let now = Instant::now();
        let budget = state.wait_budget(now);
        if was_idle && !budget.is_zero() {
            self.shared.await_written(state, budget).0.charge_wait(now, now.elapsed());
        }
    }

    /// Waits up to `timeout` for the queued lines to be written. After a timeout, further calls return
    /// immediately until the sink makes progress.
    pub fn flush(&self, timeout: Duration) {
        let state = self.shared.lock();
        if !state.is_stalled && !self.is_writer() {
            let (mut state, timed_out) = self.shared.await_written(state, timeout);
            state.is_stalled = timed_out;
        }
    }

    /// The number of lines dropped so far.
    pub(super) fn dropped(&self) -> u64 {
        self.shared.lock().dropped
    }

    fn is_writer(&self) -> bool {
        thread::current().id() == self.writer
    }
}

impl SharedLineQueue {
    fn run(&self, on_dropped: fn(u64)) {
        let mut reported = 0;
        let mut state = self.lock();
        loop {
            let Some(line) = state.pop() else {
                state = self.line_queued.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let sequence = state.pushed - state.lines.len() as u64;
            let gap = state.dropped - mem::replace(&mut reported, state.dropped);
            drop(state);
            if gap > 0 {
                on_dropped(gap);
            }
            (self.sink)(&line);
            state = self.lock();
            (state.completed, state.is_stalled) = (sequence, false);
            self.line_written.notify_all();
        }
    }

    /// Waits for the lines queued so far. Also returns whether `timeout` has expired.
    fn await_written<'a>(
        &self,
        state: MutexGuard<'a, QueueState>,
        timeout: Duration,
    ) -> (MutexGuard<'a, QueueState>, bool) {
        let target = state.pushed;
        let waited = self.line_written.wait_timeout_while(state, timeout, |state| state.completed < target);
        let (state, result) = waited.unwrap_or_else(PoisonError::into_inner);
        (state, result.timed_out())
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueueState {
    fn push(&mut self, line: &str) {
        if self.bytes + line.len() > QUEUED_BYTES_MAX {
            // Free half of the queue, or a slow reader would see a "lines dropped" report before every line.
            while self.bytes + line.len() > QUEUED_BYTES_MAX / 2 && self.pop().is_some() {
                self.dropped += 1;
            }
        }
        self.bytes += line.len();
        self.pushed += 1;
        self.lines.push_back(line.to_owned());
    }

    fn pop(&mut self) -> Option<String> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }

    fn wait_budget(&self, now: Instant) -> Duration {
        WAIT_MAX.saturating_sub(self.refilled_at.unwrap_or(now).saturating_duration_since(now) / WAIT_DIVISOR)
    }

    fn charge_wait(&mut self, started_at: Instant, waited: Duration) {
        self.refilled_at =
            Some(self.refilled_at.unwrap_or(started_at).max(started_at) + waited * WAIT_DIVISOR);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, LineQueue, Mutex, QUEUED_BYTES_MAX, QueueState, WAIT_MAX};
    use std::sync::OnceLock;
    use std::sync::mpsc::channel;

    #[test]
    fn blocked_sink_loses_the_oldest_lines_and_gets_their_count_at_the_gap() {
        static QUEUE: OnceLock<LineQueue> = OnceLock::new();
        static BLOCK: Mutex<()> = Mutex::new(());
        let blocked = BLOCK.lock();
        let (sender, written) = channel();
        let sink = move |line: &str| {
            sender.send(line.trim().to_owned()).expect("the test listens");
            drop(BLOCK.lock());
        };
        let report = |count| QUEUE.wait().push(&format!("dropped {count}"));
        let queue = QUEUE.get_or_init(|| LineQueue::start("test", Box::new(sink), report).expect("a thread"));
        queue.push("first");
        assert_eq!(written.recv().as_deref(), Ok("first"));
        for number in 0..3_000 {
            queue.push(&format!("{number:1000}"));
            assert!(queue.shared.lock().bytes <= QUEUED_BYTES_MAX);
        }
        drop(blocked);
        queue.flush(Duration::from_secs(600));
        let mut lines = written.try_iter();
        assert_eq!(lines.next(), Some(format!("dropped {}", queue.dropped())));
        assert!(lines.eq((queue.dropped()..3_000).map(|number| number.to_string())));
    }

    #[test]
    fn slow_sink_takes_two_percent_of_the_callers_time() {
        let (mut state, start, mut total) = (QueueState::default(), Instant::now(), Duration::ZERO);
        for step in 0..=1_000 {
            let now = start + step * Duration::from_millis(100);
            let waited = state.wait_budget(now);
            state.charge_wait(now, waited);
            total += waited;
        }
        assert_eq!(total, WAIT_MAX + Duration::from_secs(2));
    }
}
