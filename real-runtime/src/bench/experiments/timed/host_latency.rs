//! Measures the latency of this host's disk and loopback interface, for `bench --calibrate`.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const SAMPLES: usize = 200;
/// The pause before each sample. Under light load, an operation also pays for waking an idle core.
const PAUSE: Duration = Duration::from_millis(5);

/// The lower and upper quartile of the time that an overwrite and its sync take.
pub(super) fn sync_quartiles_us(dir: &Path) -> io::Result<[u128; 2]> {
    let file = File::create(dir.join("sync"))?;
    let times = sorted_times_us(|| file.write_all_at(&[1; 4_096], 0).and_then(|()| file.sync_data()))?;
    Ok([times[SAMPLES / 4], times[SAMPLES * 3 / 4]])
}

/// Half the median round trip between two threads over TCP.
pub(super) fn loopback_us() -> io::Result<u128> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    let echo = thread::spawn(move || {
        (0..SAMPLES).try_for_each(|_| server.read_exact(&mut [0]).and_then(|()| server.write_all(&[0])))
    });
    let times = sorted_times_us(|| client.write_all(&[0]).and_then(|()| client.read_exact(&mut [0])))?;
    echo.join().expect("the thread does not panic")?;
    Ok(times[SAMPLES / 2] / 2)
}

fn sorted_times_us(mut operation: impl FnMut() -> io::Result<()>) -> io::Result<Vec<u128>> {
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        thread::sleep(PAUSE);
        let started = Instant::now();
        operation()?;
        times.push(started.elapsed().as_micros());
    }
    times.sort_unstable();
    Ok(times)
}
