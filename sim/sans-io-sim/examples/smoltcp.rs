//! Simulates an unmodified published crate: the TCP stack of smoltcp. Node 0 sends bytes to node 1
//! over one connection. Datagrams are lost, duplicated and reordered.
//!
//! `cargo run --release --example smoltcp`

use sans_io_sim::{
    Campaign, Duration, FaultClass, History, Input, Io, Machine, Node, ProcessError, Violation,
};
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::socket::tcp::{Socket, SocketBuffer};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpAddress, IpCidr};
use std::collections::VecDeque;

const PORT: u16 = 80;

struct Host {
    device: QueueDevice,
    interface: Interface,
    sockets: SocketSet<'static>,
    socket: SocketHandle,
    /// The bytes that the socket has not accepted yet.
    unsent: Vec<u8>,
    /// How many bytes clients have asked this node to send.
    sent: usize,
    received: usize,
    /// The stream offset of the first corrupted byte.
    wrong: Option<usize>,
}

#[derive(Clone, Debug)]
enum Request {
    Send(usize),
    Read,
}

#[derive(Clone, Debug)]
struct Answer {
    sent: usize,
    received: usize,
    wrong: Option<usize>,
}

impl Machine for Host {
    type Message = Vec<u8>;
    type Request = Request;
    type Answer = Answer;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let address = |node: Node| IpAddress::v4(10, 0, 0, 1 + node.0 as u8);
        let mut device = QueueDevice::default();
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = io.random();
        let mut interface = Interface::new(config, &mut device, now(io));
        interface.update_ip_addrs(|own| own.extend([IpCidr::new(address(io.node()), 24)]));
        let buffer = || SocketBuffer::new(vec![0; 4_096]);
        let mut sockets = SocketSet::new(Vec::new());
        let handle = sockets.add(Socket::new(buffer(), buffer()));
        let socket = sockets.get_mut::<Socket<'_>>(handle);
        match io.node() {
            Node(0) => socket.connect(interface.context(), (address(Node(1)), PORT), 50_000)?,
            _ => socket.listen(PORT)?,
        }
        let unsent = Vec::new();
        let mut host =
            Host { device, interface, sockets, socket: handle, unsent, sent: 0, received: 0, wrong: None };
        host.poll(io)?;
        Ok(host)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, request) => {
                if let Request::Send(count) = request {
                    self.unsent.extend((self.sent..self.sent + count).map(byte));
                    self.sent += count;
                }
                io.answer(id, Answer { sent: self.sent, received: self.received, wrong: self.wrong });
            }
            Input::Message(_, packet) => self.device.rx_queue.push_back(packet),
            Input::Wake | Input::LinkUp(_) | Input::LinkDown(_) => {}
        }
        self.poll(io)
    }
}

impl Host {
    /// Polls smoltcp, and moves data between the socket, the application and the network.
    fn poll(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let now = now(io);
        // Reading from or writing to the socket may allow it to send more.
        for _ in 0..3 {
            self.interface.poll(now, &mut self.device, &mut self.sockets);
            let socket = self.sockets.get_mut::<Socket<'_>>(self.socket);
            while socket.can_recv() {
                let (received, wrong) = (&mut self.received, &mut self.wrong);
                socket.recv(|bytes| {
                    let other = bytes.iter().zip(*received..).find(|(is, offset)| **is != byte(*offset));
                    *wrong = wrong.or(other.map(|(_, offset)| offset));
                    *received += bytes.len();
                    (bytes.len(), ())
                })?;
            }
            if socket.can_send() {
                let taken = socket.send_slice(&self.unsent)?;
                self.unsent.drain(..taken);
            }
        }
        for packet in self.device.tx_queue.drain(..) {
            io.send(Node(1 - io.node().0), packet);
        }
        if let Some(delay) = self.interface.poll_delay(now, &self.sockets) {
            io.wake_in(delay.into());
        }
        Ok(())
    }
}

fn now(io: &Io<'_, Host>) -> Instant {
    Instant::from_micros(io.now().as_micros() as i64)
}

/// The byte that is sent at this offset of the stream.
fn byte(offset: usize) -> u8 {
    (offset % 251) as u8
}

/// The receive and transmit queues of the network device.
#[derive(Default)]
struct QueueDevice {
    rx_queue: VecDeque<Vec<u8>>,
    tx_queue: Vec<Vec<u8>>,
}

struct Rx(Vec<u8>);

struct Tx<'a>(&'a mut Vec<Vec<u8>>);

impl Device for QueueDevice {
    type RxToken<'a> = Rx;
    type TxToken<'a> = Tx<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Rx, Tx<'_>)> {
        Some((Rx(self.rx_queue.pop_front()?), Tx(&mut self.tx_queue)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Tx<'_>> {
        Some(Tx(&mut self.tx_queue))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        (capabilities.max_transmission_unit, capabilities.medium) = (576, Medium::Ip);
        capabilities
    }
}

impl RxToken for Rx {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl TxToken for Tx<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, write: F) -> R {
        let mut packet = vec![0; len];
        let result = write(&mut packet);
        self.0.push(packet);
        result
    }
}

/// Invariant: at the end, node 1 has received all bytes that node 0 has sent, in order.
fn stream_is_delivered(history: &History<Host>) -> Result<(), Violation> {
    let last = history.last_answers();
    let (sent, Answer { received, wrong, .. }) = (last[0].1.sent, last[1].1);
    match wrong {
        Some(offset) => Err(format!("byte {offset} differs from the sent byte").into()),
        None if *received != sent => {
            Err(format!("only {received} of {sent} bytes have arrived after two minutes").into())
        }
        None => Ok(()),
    }
}

fn main() {
    // A TCP connection does not survive a crash of its host, so no class here crashes a node.
    let classes = [FaultClass::Partitions, FaultClass::SlowLinks, FaultClass::Pauses, FaultClass::Clocks];
    Campaign::<Host>::new(|random| Request::Send(random.index(900)))
        .nodes(2)
        .datagrams()
        .fault_classes(&classes)
        .last(Request::Read, Duration::from_secs(120))
        .check("all sent bytes arrive in order", stream_is_delivered)
        .run(20_000);
}
