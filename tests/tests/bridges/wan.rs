//! TCP proxies whose traffic a test can cut off without a reset, as in a network partition.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use tests::bind_loopback;

#[derive(Clone, Default)]
pub(super) struct WanProxy {
    is_cut: Arc<AtomicBool>,
}

impl WanProxy {
    pub(super) fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::SeqCst);
    }

    /// Starts a proxy for `target`, and returns the proxy's address.
    pub(super) fn proxy(&self, target: SocketAddr) -> SocketAddr {
        let (listener, address) = bind_loopback();
        let wan = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // If the target is down, the client sees its connection close.
                let Ok(server) = TcpStream::connect(target) else { continue };
                let (client, server) = (Arc::new(client), Arc::new(server));
                for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                    let wan = wan.clone();
                    thread::spawn(move || wan.copy(&from, &to));
                }
            }
        });
        address
    }

    /// Forwards bytes from `from` to `to`. Once the partition has dropped any bytes, nothing more is
    /// forwarded, not even the end of the stream.
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;
        let (mut buffer, mut is_dead) = ([0; 16 << 10], false);
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            is_dead |= self.is_cut.load(Ordering::SeqCst);
            if !is_dead {
                to.write_all(&buffer[..count])?;
            }
        }
        if is_dead { Ok(()) } else { to.shutdown(Shutdown::Both) }
    }
}
