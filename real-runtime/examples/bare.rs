//! A baseline for the cost of a connection on tokio. `ci/measure connect` compares real brokers
//! with it.
//!
//! `bare ADDRESS` answers the first bytes of a connection with an MQTT 3.1.1 CONNACK, and closes
//! the connection when more bytes arrive. It parses no packets and keeps no sessions.

use std::error::Error;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, LocalOptions};

const CONNACK: [u8; 4] = [0x20, 2, 0, 0];

fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("usage: bare ADDRESS")?;
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    Ok(runtime.block_on(async { tokio::task::spawn_local(serve(address)).await })??)
}

async fn serve(address: String) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        // Errors are ignored here, because the benchmark counts failed connections.
        tokio::task::spawn_local(answer(stream));
    }
}

async fn answer(mut stream: TcpStream) -> io::Result<()> {
    let mut bytes = [0; 256];
    if stream.read(&mut bytes).await? > 0 {
        stream.write_all(&CONNACK).await?;
        stream.read(&mut bytes).await.map(drop)?;
    }
    Ok(())
}
