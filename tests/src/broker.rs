//! A single broker with default settings, for tests of plain MQTT behaviour.
//!
//! The default is this build's `quorate`. The environment variable `BROKER_UNDER_TEST` selects another
//! executable, or `mosquitto`. Running a test against mosquitto shows whether the test itself is correct.

use crate::{Process, Workdir, free_address};
use std::env;
use std::net::SocketAddr;

/// A broker on a free port of 127.0.0.1, with a temporary data directory. Dropping it kills it.
pub struct TestBroker {
    process: Process,
    address: SocketAddr,
    dir: Workdir,
}

impl TestBroker {
    /// Starts a broker without data, and waits until it listens.
    pub fn start() -> Self {
        TestBroker::start_in(Workdir::new())
    }

    /// Kills the broker with SIGKILL, and starts it again on the same data. Its address changes.
    pub fn crash_and_restart(self) -> Self {
        self.process.kill();
        TestBroker::start_in(self.dir)
    }

    /// The MQTT address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn start_in(dir: Workdir) -> Self {
        if env::var_os("BROKER_UNDER_TEST").is_none_or(|name| name != "mosquitto") {
            let mut process = dir.start("serve --listen 127.0.0.1:0 --data data");
            return TestBroker { address: process.address(), process, dir };
        }
        let address = free_address();
        let config = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\npersistence true\nmax_packet_size 1048576\n\
             max_queued_messages 0",
            address.port()
        );
        TestBroker { process: dir.start_mosquitto(&config, address), address, dir }
    }
}
