//! Test helpers: runs the `quorate` binary as a child process, and provides a minimal MQTT client.

use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader, Cursor, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

/// A timeout that is long enough for any test step on a slow host.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Whether all of 127.0.0.0/8 is usable, as on Linux. Otherwise reports that the test is skipped.
///
/// # Panics
/// In CI, where no test may be skipped.
pub(crate) fn has_loopback_network() -> bool {
    let Err(error) = TcpListener::bind("127.77.0.1:0") else { return true };
    let reason = format!("this test needs loopback addresses other than 127.0.0.1: {error}");
    assert!(std::env::var_os("CI").is_none(), "{reason}");
    // The test harness would capture `eprintln!`.
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
    false
}

/// A free loopback address for a node to bind later. The port is below the ephemeral range, so the
/// kernel does not assign it to another socket meanwhile, or while the node is down.
pub(crate) fn free_address() -> SocketAddr {
    const FIRST_PORT: u32 = 20_000;
    const PORTS: u32 = 10_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Concurrent test processes start at different ports.
    let offset = std::process::id() % 100 * (PORTS / 100);
    let next = |_| {
        let port = FIRST_PORT + (offset + NEXT.fetch_add(1, Ordering::Relaxed)) % PORTS;
        SocketAddr::from((Ipv4Addr::LOCALHOST, u16::try_from(port).expect("a valid port")))
    };
    // Probe by connecting. A child that another thread is spawning would briefly inherit a listener.
    (0..PORTS).map(next).find(|address| TcpStream::connect(address).is_err()).expect("a free port")
}

/// A `Command` for the `quorate` binary.
pub(crate) fn quorate() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.stdin(Stdio::null());
    command
}

/// A `quorate serve` command with the data directory `data` and an ephemeral port.
pub(crate) fn serve(data: &Path) -> Command {
    let mut command = quorate();
    command.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(data);
    command
}

/// The exit status and output of a finished command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    /// Asserts that the command failed with `status` and exactly one error message, and returns the
    /// message.
    pub(crate) fn sentence(&self, status: i32) -> &str {
        assert_eq!(self.status.code(), Some(status), "{self:?}");
        assert_eq!(self.stdout, "", "nothing is announced");
        let mut sentences = self.stderr.lines().filter_map(|line| line.strip_prefix("quorate: "));
        let sentence = sentences.next().unwrap_or_else(|| panic!("no sentence: {self:?}"));
        assert_eq!(sentences.next(), None, "one sentence: {self:?}");
        assert!(self.stderr.trim_end().ends_with(sentence), "the sentence comes last: {self:?}");
        assert!(!self.stderr.contains("panicked"), "{self:?}");
        sentence
    }
}

/// Runs `command` to completion.
pub(crate) fn run(command: &mut Command) -> Ended {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary was built");
    Running::new(child).end()
}

/// A child process; killed when dropped.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
    errors: Receiver<String>,
    stderr: String,
}

impl Running {
    /// Starts `command`.
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::new(
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary was built"),
        )
    }

    /// Starts `command` and immediately closes the read end of its stderr pipe.
    pub(crate) fn start_with_closed_stderr(command: &mut Command) -> Self {
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary was built");
        drop(child.stderr.take());
        let lines = lines_of(child.stdout.take().expect("piped"));
        Running { child, lines, errors: channel().1, stderr: String::new() }
    }

    /// Starts `command`, whose output the caller has redirected.
    pub(crate) fn start_redirected(command: &mut Command) -> Self {
        let child = command.spawn().expect("the binary was built");
        Running { child, lines: channel().1, errors: channel().1, stderr: String::new() }
    }

    fn new(mut child: Child) -> Self {
        let lines = lines_of(child.stdout.take().expect("piped"));
        let errors = lines_of(child.stderr.take().expect("piped"));
        Running { child, lines, errors, stderr: String::new() }
    }

    /// Reads the next stdout line, which must be `listening mqtt ADDR:PORT`, and returns the
    /// address.
    pub(crate) fn address(&mut self) -> SocketAddr {
        self.address_of("mqtt")
    }

    /// Reads the next stdout line, which must be `listening PROTOCOL ADDR:PORT`, and returns the
    /// address.
    pub(crate) fn address_of(&mut self, protocol: &str) -> SocketAddr {
        match self.lines.recv_timeout(LONG) {
            Ok(line) => {
                let announced = format!("listening {protocol} ");
                let address =
                    line.strip_prefix(&announced).unwrap_or_else(|| panic!("not announced: {line}"));
                address.parse().expect("an address")
            }
            Err(RecvTimeoutError::Timeout) => panic!("it does not serve"),
            Err(RecvTimeoutError::Disconnected) => panic!("it ended: {}", self.errors()),
        }
    }

    /// Waits for a stdout line that equals `text`.
    pub(crate) fn line(&mut self, text: &str) {
        loop {
            match self.lines.recv_timeout(LONG) {
                Ok(line) if line == text => return,
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => panic!("it does not say {text:?}"),
                Err(RecvTimeoutError::Disconnected) => panic!("it ended: {}", self.errors()),
            }
        }
    }

    /// Waits for a stderr line that contains `text`.
    pub(crate) fn log_line(&mut self, text: &str) {
        loop {
            let line =
                self.errors.recv_timeout(LONG).unwrap_or_else(|_| panic!("no {text:?} in {}", self.stderr));
            self.stderr += &format!("{line}\n");
            if line.contains(text) {
                return;
            }
        }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn stdin(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("piped")
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGHUP.
    pub(crate) fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    fn signal(&self, signal: Signal) {
        let id = Pid::from_raw(self.child.id().cast_signed()).expect("a process");
        kill_process(id, signal).expect("it is ours");
    }

    /// Kills the process with SIGKILL, so that it cannot flush anything.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("it is ours");
        self.child.wait().expect("it is ours");
    }

    /// Waits for the process to exit.
    pub(crate) fn end(mut self) -> Ended {
        let begun = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("it is ours") {
                break status;
            }
            assert!(begun.elapsed() < LONG, "it does not end");
            thread::sleep(Duration::from_millis(5));
        };
        let stdout = self.lines.iter().flat_map(|line| [line, "\n".to_owned()]).collect();
        Ended { status, stdout, stderr: self.errors() }
    }

    /// All of standard error, once the process has ended.
    fn errors(&mut self) -> String {
        self.errors.iter().for_each(|line| self.stderr += &format!("{line}\n"));
        std::mem::take(&mut self.stderr)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Forwards the lines of `stream` to a channel, from a background thread.
fn lines_of(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = channel();
    thread::spawn(move || {
        // Stop when the receiver is dropped: the test may end before the child does.
        BufReader::new(stream).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

/// A connection on which tests write and read MQTT 3.1.1 packets as bytes.
pub(crate) struct Client<S = TcpStream> {
    stream: S,
}

impl Client {
    /// Connects. Also returns Session Present and the return code of CONNACK.
    pub(crate) fn connect(
        address: SocketAddr,
        id: &str,
        clean: bool,
        login: Option<(&str, &str)>,
    ) -> (Self, [u8; 2]) {
        Self::over(dial(address), id, clean, login)
    }

    /// Whether the broker currently accepts a client. It may refuse by closing the connection
    /// without a CONNACK.
    pub(crate) fn is_let_in(address: SocketAddr, id: &str) -> bool {
        Self::return_code(address, id, None) == Some(0)
    }

    /// The return code for a clean session. `None` if the broker closes the connection instead.
    pub(crate) fn return_code(address: SocketAddr, id: &str, login: Option<(&str, &str)>) -> Option<u8> {
        let mut client = Self::ask(dial(address), id, true, login);
        let mut answer = [0; 4];
        client.stream.read_exact(&mut answer).ok()?;
        assert_eq!(answer[..3], [0x20, 2, 0], "CONNACK");
        Some(answer[3])
    }
}

impl<S: Read + Write> Client<S> {
    /// Like [`Client::connect`], but over an existing stream.
    pub(crate) fn over(stream: S, id: &str, clean: bool, login: Option<(&str, &str)>) -> (Self, [u8; 2]) {
        let mut client = Self::ask(stream, id, clean, login);
        let (kind, body) = client.packet();
        assert_eq!(kind, 0x20, "CONNACK");
        (client, [body[0], body[1]])
    }

    /// The return code for an empty client identifier. `None` if the transport refuses the client.
    pub(crate) fn return_code_over(mut stream: S, login: Option<(&str, &str)>) -> Option<u8> {
        let connect = Client::ask(Cursor::new(Vec::new()), "", true, login).stream.into_inner();
        let mut answer = [0; 4];
        if let Err(error) = stream.write_all(&connect).and_then(|()| stream.read_exact(&mut answer)) {
            assert!(!matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "no answer");
            return None;
        }
        assert_eq!(answer[..3], [0x20, 2, 0], "CONNACK");
        Some(answer[3])
    }

    /// Sends CONNECT.
    fn ask(mut stream: S, id: &str, clean: bool, login: Option<(&str, &str)>) -> Self {
        let flags = u8::from(clean) << 1 | if login.is_some() { 0xC0 } else { 0 };
        let mut body = b"\0\x04MQTT\x04".to_vec();
        body.extend([flags, 0, 60]);
        let texts = [Some(id), login.map(|(user, _)| user), login.map(|(_, password)| password)];
        for text in texts.into_iter().flatten() {
            body.extend(u16::try_from(text.len()).expect("short").to_be_bytes());
            body.extend(text.as_bytes());
        }
        send(&mut stream, 0x10, &body);
        Client { stream }
    }

    /// Subscribes at QoS 1.
    pub(crate) fn subscribe(&mut self, filter: &str) {
        assert_eq!(self.try_subscribe(filter), 1, "granted");
    }

    /// Subscribes at QoS 1 and returns the SUBACK return code.
    pub(crate) fn try_subscribe(&mut self, filter: &str) -> u8 {
        let mut body = vec![0, 1];
        body.extend(u16::try_from(filter.len()).expect("short").to_be_bytes());
        body.extend(filter.as_bytes());
        body.push(1);
        send(&mut self.stream, 0x82, &body);
        let (kind, body) = self.packet();
        assert_eq!((kind, &body[..2]), (0x90, &[0, 1][..]), "SUBACK");
        body[2]
    }

    /// Publishes at QoS 1 and waits for PUBACK.
    pub(crate) fn publish(&mut self, topic: &str, payload: &str, retain: bool) {
        self.publish_only(topic, payload, retain);
        assert_eq!(self.packet(), (0x40, vec![0, 9]), "PUBACK");
    }

    /// Publishes at QoS 1 without waiting for PUBACK.
    pub(crate) fn publish_only(&mut self, topic: &str, payload: &str, retain: bool) {
        let mut body = u16::try_from(topic.len()).expect("short").to_be_bytes().to_vec();
        body.extend(topic.as_bytes());
        body.extend([0, 9]);
        body.extend(payload.as_bytes());
        send(&mut self.stream, 0x32 | u8::from(retain), &body);
    }

    /// Returns true if the last publish is acknowledged, and false if the connection is closed.
    pub(crate) fn is_acknowledged(&mut self) -> bool {
        self.stream.read_exact(&mut [0; 4]).is_ok()
    }

    /// Sends PINGREQ and waits for PINGRESP.
    pub(crate) fn ping(&mut self) {
        send(&mut self.stream, 0xC0, &[]);
        assert_eq!(self.packet(), (0xD0, vec![]), "PINGRESP");
    }

    /// Returns the payload of the next packet, which must be a QoS 1 PUBLISH on `topic`.
    pub(crate) fn message(&mut self, topic: &str) -> String {
        let (kind, body) = self.packet();
        payload(kind, &body, topic)
    }

    /// Like [`Client::message`], but returns `None` if the next packet is a PUBACK.
    pub(crate) fn message_or_ack(&mut self, topic: &str) -> Option<String> {
        let (kind, body) = self.packet();
        (kind != 0x40).then(|| payload(kind, &body, topic))
    }

    /// Waits for the end of the stream.
    pub(crate) fn end(mut self) {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest).expect("an orderly end");
    }

    /// Reads the remaining bytes until the connection is closed or reset.
    pub(crate) fn rest(mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        match self.stream.read_to_end(&mut rest) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("not lost: {error}"),
            _ => rest,
        }
    }

    fn packet(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 2];
        self.stream.read_exact(&mut head).expect("an answer");
        assert!(head[1] < 0x80, "short packets only");
        let mut body = vec![0; usize::from(head[1])];
        self.stream.read_exact(&mut body).expect("the whole packet");
        (head[0], body)
    }
}

/// The payload of a PUBLISH at QoS 1 with this topic.
fn payload(kind: u8, body: &[u8], topic: &str) -> String {
    assert_eq!(kind & 0xF6, 0x32, "PUBLISH at QoS 1");
    let rest = body[2..].strip_prefix(topic.as_bytes()).expect("the topic");
    String::from_utf8(rest[2..].to_vec()).expect("text")
}

/// Connects to the broker, with a read timeout so that no test hangs.
pub(crate) fn dial(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a duration");
    stream
}

fn send(stream: &mut impl Write, kind: u8, body: &[u8]) {
    let mut packet = vec![kind];
    let mut len = body.len();
    while len >= 0x80 {
        packet.push(u8::try_from(len & 0x7F).expect("seven bits") | 0x80);
        len >>= 7;
    }
    packet.push(u8::try_from(len).expect("seven bits"));
    packet.extend(body);
    stream.write_all(&packet).expect("it listens");
}
