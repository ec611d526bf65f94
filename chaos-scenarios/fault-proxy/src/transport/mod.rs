//! The layers between TCP and MQTT, without I/O. A client's first bytes select TLS, WebSocket, both or none.

pub(crate) mod tls;
mod websocket;

use rustls::{Connection, ServerConfig, ServerConnection};
use std::sync::Arc;
use websocket::WebSocket;

/// The first byte of a TLS handshake. Like that of `GET`, it cannot begin an MQTT packet.
const TLS_HANDSHAKE: u8 = 0x16;

/// The default is plain TCP.
#[derive(Default)]
pub(crate) struct Transport {
    /// Whether the next byte may begin another layer.
    is_detecting: bool,
    identity: Option<Arc<ServerConfig>>,
    tls: Option<Connection>,
    websocket: Option<WebSocket>,
    /// The bytes for the socket.
    pub(crate) unsent: Vec<u8>,
}

impl Transport {
    /// The transport of a client's connection. TLS needs an `identity`.
    pub(crate) fn accepting(identity: Option<Arc<ServerConfig>>) -> Self {
        Transport { is_detecting: true, identity, ..Transport::default() }
    }

    /// Appends the MQTT bytes within `bytes` to `mqtt`. Returns whether the peer keeps the connection open.
    pub(crate) fn receive(&mut self, bytes: &[u8], mqtt: &mut Vec<u8>) -> Result<bool, String> {
        if self.is_detecting && self.tls.is_none() && bytes.first() == Some(&TLS_HANDSHAKE) {
            let identity =
                self.identity.clone().ok_or("the client uses TLS; add --tls, or --cert and --key")?;
            self.tls = Some(ServerConnection::new(identity).map_err(|error| error.to_string())?.into());
        }
        let (plain, mut is_open) = match &mut self.tls {
            Some(connection) => tls::decrypt(connection, bytes, &mut self.unsent)?,
            None => (bytes.to_vec(), true),
        };
        if !plain.is_empty() && std::mem::take(&mut self.is_detecting) && plain[0] == b'G' {
            self.websocket = Some(WebSocket::default());
        }
        match &mut self.websocket {
            Some(websocket) => {
                is_open &= websocket.receive(&plain, mqtt).map_err(|error| format!("WebSocket: {error}"))?;
                let response = websocket.take_output();
                self.send_framed(&response)?;
            }
            None => mqtt.extend(plain),
        }
        Ok(is_open)
    }

    /// Queues MQTT bytes, in a frame and a record of their own.
    pub(crate) fn send(&mut self, mqtt: &[u8]) -> Result<(), String> {
        let Some(websocket) = &mut self.websocket else { return self.send_framed(mqtt) };
        websocket.send(mqtt).map_err(|error| format!("WebSocket: {error}"))?;
        let frame = websocket.take_output();
        self.send_framed(&frame)
    }

    fn send_framed(&mut self, bytes: &[u8]) -> Result<(), String> {
        match &mut self.tls {
            Some(connection) => tls::encrypt(connection, bytes, &mut self.unsent)?,
            None => self.unsent.extend_from_slice(bytes),
        }
        Ok(())
    }
}

impl From<Connection> for Transport {
    fn from(tls: Connection) -> Self {
        Transport { tls: Some(tls), ..Transport::default() }
    }
}
