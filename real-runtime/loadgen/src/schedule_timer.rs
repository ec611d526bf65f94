//! A timer that fires when scheduled messages are due. It uses a dedicated thread, because tokio's
//! timer has a resolution of only one millisecond.

use super::schedule::PublishSchedule;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::thread;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

/// Ticks whenever messages of a schedule are due.
#[derive(Debug)]
pub(crate) struct ScheduleTimer {
    ticks: Receiver,
}

impl ScheduleTimer {
    /// Starts the timer thread. The first messages are due at `begin`.
    ///
    /// # Errors
    /// If the pipe or the thread cannot be created.
    pub(crate) fn start(schedule: PublishSchedule, begin: Instant) -> io::Result<Self> {
        let (reader, mut writer) = io::pipe()?;
        thread::Builder::new().name("schedule-timer".to_owned()).spawn(move || {
            let mut total = 0;
            // Write one byte to the pipe whenever messages are due. Once the read end is dropped,
            // the write fails and the thread ends.
            loop {
                let due = begin + Duration::from_nanos(schedule.due_of(total));
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if writer.write_all(&[0]).is_err() {
                    return;
                }
                total = schedule.total(nanos(begin.elapsed()));
            }
        })?;
        Ok(ScheduleTimer { ticks: Receiver::from_owned_fd(OwnedFd::from(reader))? })
    }

    /// Waits until more messages are due.
    ///
    /// # Errors
    /// If the thread has ended.
    pub(crate) async fn tick(&mut self) -> io::Result<()> {
        let mut ticks = [0; 1_024];
        match self.ticks.read(&mut ticks).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Converts `time` to nanoseconds, saturating at `u64::MAX`.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
