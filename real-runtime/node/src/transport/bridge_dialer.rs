//! Opens the connection of a bridge.

use super::tls::bridge as tls;
use super::{Net as _, Stream, TokioNet, connect_to_any};
use crate::util::tasks::spawn_blocking;
use broker_core::internal::base::password::Password;
use quorate_common::address::{Address, Host};
use quorate_common::config::{self, BridgeOptions};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// The longest password in MQTT.
const PASSWORD_BYTES_MAX: u64 = 65_535;

/// The contents of a bridge's files.
pub struct BridgeCredentials {
    password: Option<Password>,
    tls: Option<TlsConnector>,
}

impl BridgeCredentials {
    /// # Errors
    /// If a file is unusable.
    pub fn read(options: &BridgeOptions) -> Result<Self, String> {
        let tls = options
            .uses_tls()
            .then(|| tls::connector(options))
            .transpose()
            .map_err(|error| error.to_string())?;
        let password = options.password_file.as_deref().map(|path| read_password(options, path));
        Ok(BridgeCredentials { password: password.transpose()?, tls })
    }
}

/// Connects to `address`, and returns the stream with the password for CONNECT. The files are read each time, so
/// that renewed credentials need no restart.
pub(crate) async fn dial(
    options: Arc<BridgeOptions>,
    address: &Address,
) -> Result<(Box<dyn Stream>, Option<Password>), String> {
    let name = options
        .server_name
        .as_ref()
        .and_then(|name| name.parse::<Host>().ok())
        .map(|host| host.at(address.port()));
    let uses_tls = options.uses_tls_at(address);
    let credentials = spawn_blocking(move || BridgeCredentials::read(&options))
        .await
        .map_err(|error| error.to_string())??;
    let resolved =
        TokioNet.look_up(address).await.map_err(|error| format!("cannot resolve the address: {error}"))?;
    let stream = connect_to_any(&TokioNet, address, &resolved)
        .await
        .map_err(|error| format!("cannot connect: {error}"))?;
    let Some(connector) = credentials.tls.as_ref().filter(|_| uses_tls) else {
        return Ok((Box::new(stream), credentials.password));
    };
    let stream = tls::handshake(connector, name.as_ref().unwrap_or(address), stream).await;
    let stream =
        stream.map_err(|error| format!("the TLS handshake failed: {}", tls::describe_error(&error)))?;
    Ok((Box::new(stream), credentials.password))
}

fn read_password(options: &BridgeOptions, path: &Path) -> Result<Password, String> {
    let unusable = |why: String| format!("cannot use the `password_file` {}: {why}", path.display());
    let text = config::Credentials::read(options.stored.as_ref(), path, PASSWORD_BYTES_MAX)
        .map_err(|error| unusable(error.to_string()))?;
    if text.len() as u64 > PASSWORD_BYTES_MAX {
        return Err(unusable(format!("it exceeds {PASSWORD_BYTES_MAX} bytes")));
    }
    let line = text.split(['\r', '\n']).next().filter(|line| !line.is_empty());
    line.map(|line| Password::new(line.to_owned()))
        .ok_or_else(|| unusable("put the password on its first line".to_owned()))
}
