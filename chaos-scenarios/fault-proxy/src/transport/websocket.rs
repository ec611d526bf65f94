//! The server's end of MQTT over WebSocket, at any path.

use std::collections::VecDeque;
use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use tokio_tungstenite::tungstenite::handshake::machine::TryParse as _;
use tokio_tungstenite::tungstenite::handshake::server::{Request, create_response, write_response};
use tokio_tungstenite::tungstenite::http::header::SEC_WEBSOCKET_PROTOCOL;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketContext};
use tokio_tungstenite::tungstenite::{self, Message};

const REQUEST_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct WebSocket {
    buffers: MemoryStream,
    /// `None` until the upgrade.
    context: Option<WebSocketContext>,
}

impl WebSocket {
    /// Appends the content of complete messages to `mqtt`. Returns whether the connection stays open.
    pub(super) fn receive(&mut self, bytes: &[u8], mqtt: &mut Vec<u8>) -> Result<bool, Box<dyn Error>> {
        self.buffers.input.extend(bytes);
        if self.context.is_none() {
            self.upgrade()?;
        }
        let Some(context) = &mut self.context else { return Ok(true) };
        loop {
            match context.read(&mut self.buffers) {
                Ok(Message::Binary(bytes)) => mqtt.extend_from_slice(&bytes),
                Ok(Message::Text(_)) => return Err("MQTT needs binary frames [MQTT-6.0.0-1]".into()),
                // The next read answers a control frame.
                Ok(_) => {}
                Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
                    return Ok(true);
                }
                Err(tungstenite::Error::ConnectionClosed) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) fn send(&mut self, mqtt: &[u8]) -> Result<(), Box<dyn Error>> {
        let context = self.context.as_mut().ok_or("the upgrade is incomplete")?;
        context.write(&mut self.buffers, Message::binary(mqtt.to_vec()))?;
        Ok(context.flush(&mut self.buffers)?)
    }

    pub(super) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffers.output)
    }

    /// Answers the HTTP request, if it is complete.
    fn upgrade(&mut self) -> Result<(), Box<dyn Error>> {
        let MemoryStream { input, output } = &mut self.buffers;
        let Some((length, request)) = Request::try_parse(input.make_contiguous())? else {
            return if input.len() > REQUEST_BYTES_MAX {
                Err("the request is too long".into())
            } else {
                Ok(())
            };
        };
        input.drain(..length);
        let mut response = create_response(&request)?;
        let offers =
            request.headers().get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|it| it.to_str().ok());
        // MQTT 3.1 calls its subprotocol `mqttv3.1`.
        if let Some(name) =
            offers.flat_map(|it| it.split(',')).map(str::trim).find(|it| it.starts_with("mqtt"))
        {
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, name.parse()?);
        }
        write_response(output, &response)?;
        self.context = Some(WebSocketContext::new(Role::Server, None));
        Ok(())
    }
}

/// A non-blocking stream in memory.
#[derive(Default)]
struct MemoryStream {
    input: VecDeque<u8>,
    output: Vec<u8>,
}

impl Read for MemoryStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.input.read(buffer) }
    }
}

impl Write for MemoryStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
