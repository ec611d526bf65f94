//! Released methods of the process, TLS and WebSocket types that have a new name or error type.

use crate::os::child::{Child, ChildEvent};
use crate::os::signals::{ReloadSignal, StopSignals};
use crate::transport::admission::Admission;
use crate::transport::tls::{KeyFiles, Keys};
use crate::transport::websocket::WebSocketTransport;
use crate::transport::{Net, SecureListener, SecureNet, Stream, WebSocketLimits};
use quorate_common::config::Network;
use quorate_common::released::Config;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::process::Command;

#[doc(hidden)]
impl Child {
    pub fn start_by(command: Command, config: &Path) -> io::Result<Self> {
        Child::start_with(command, config)
    }

    pub fn poll_news(&mut self, context: &mut Context<'_>) -> Poll<ChildEvent> {
        self.poll_event(context)
    }
}

#[doc(hidden)]
impl ReloadSignal {
    pub fn catch() -> io::Result<Self> {
        ReloadSignal::install()
    }
}

#[doc(hidden)]
impl StopSignals {
    pub fn catch() -> io::Result<Self> {
        StopSignals::install()
    }

    pub fn and_end_of_input(self) -> io::Result<Self> {
        self.with_stdin_eof()
    }
}

#[doc(hidden)]
impl Keys {
    pub fn of(config: &Config) -> Result<Self, String> {
        Keys::load(&config.clone().into()).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl KeyFiles {
    pub fn read(config: &Config) -> Result<Self, String> {
        KeyFiles::load(&config.clone().into()).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl<N: Net> SecureNet<N> {
    pub fn admitting(self, admission: &Admission, tls_connections_max: u32) -> Self {
        self.with_admission(admission, tls_connections_max)
    }

    pub fn behind(self, proxies: &[Network]) -> Self {
        self.with_proxies(proxies)
    }

    pub async fn bind_for_browsers(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        web: &WebSocketLimits,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        self.bind_for_websockets(address, is_encrypted, web, patience).await
    }
}

#[doc(hidden)]
impl<S: Stream> WebSocketTransport<S> {
    pub async fn accept(stream: S, bounds: &WebSocketLimits) -> Result<Self, String> {
        Self::upgrade(stream, bounds).await.map_err(|error| error.to_string())
    }

    pub fn below(&self) -> &S {
        self.get_ref()
    }
}
