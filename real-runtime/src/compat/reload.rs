//! The released reload task that takes the released `Config`.

use quorate_common::released::Config;
use quorate_node::os::signals::ReloadSignal;
use quorate_node::transport::tls::Keys;
use quorate_server::serve::reload;

/// Reloads the certificates and revocation lists named in `config` on every signal.
pub async fn reload_certificates(signal: ReloadSignal, config: Config, keys: Keys) {
    reload::reload_certificates(signal, config.into(), keys).await;
}
