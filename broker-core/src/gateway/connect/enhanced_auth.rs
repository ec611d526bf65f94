//! The state of enhanced authentication and re-authentication with AUTH packets. The driver verifies
//! each step of the exchange. \[MQTT-4.12\]

use super::refusal::{ClientName, ConnRefusal};
use crate::base::lazy_box::StaticEmpty;
use crate::codec::ReasonCode;
use bytestring::ByteString;

/// Rarely needed authentication state of one connection.
#[derive(Debug, Default)]
pub(crate) struct AuthState {
    /// The user authenticated before CONNECT, by a client certificate.
    certificate_user: Option<Box<str>>,
    /// Whether the client is anonymous regardless of the user name in its CONNECT.
    pub(crate) ignores_credentials: bool,
    /// The enhanced authentication method, if one is used.
    method: Option<ByteString>,
    /// The enhanced authentication exchange in progress, if any.
    exchange: Option<AuthExchange>,
    /// The identity from a refused CONNECT, kept for logging.
    pub(crate) refused_as: Option<Box<ClientName>>,
}

/// The party for which an enhanced authentication exchange waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AuthExchange {
    AwaitingClient,
    AwaitingDriver,
}

impl StaticEmpty for AuthState {
    const NOTHING: &'static Self = &AuthState {
        certificate_user: None,
        ignores_credentials: false,
        method: None,
        exchange: None,
        refused_as: None,
    };
}

impl AuthState {
    pub(crate) fn certificate_user(&self) -> Option<&str> {
        self.certificate_user.as_deref()
    }

    pub(crate) fn set_certificate_user(&mut self, user: &str) {
        self.certificate_user = Some(user.into());
    }

    /// Whether an exchange is waiting for the client's next AUTH.
    pub(crate) fn awaits_client(&self) -> bool {
        self.exchange == Some(AuthExchange::AwaitingClient)
    }

    /// Returns the method of the exchange, if it is waiting for the driver to verify a step.
    pub(super) fn method_awaiting_driver(&self) -> Option<ByteString> {
        self.method.clone().filter(|_| self.exchange == Some(AuthExchange::AwaitingDriver))
    }

    /// Checks that an AUTH from the client has the method of CONNECT and is expected now. Returns
    /// the method. \[MQTT-4.12.0-5, MQTT-4.12.1-1\]
    pub(crate) fn check_step(
        &self,
        reason: ReasonCode,
        method: Option<ByteString>,
    ) -> Result<ByteString, ConnRefusal> {
        let violation = |why| ConnRefusal::new(ReasonCode::ProtocolError, why);
        let Some(method) = method.filter(|method| self.method.as_ref() == Some(method)) else {
            return Err(violation("the authentication method in AUTH does not match the method in CONNECT"));
        };
        let is_expected = match reason {
            ReasonCode::ContinueAuthentication => self.awaits_client(),
            ReasonCode::ReAuthenticate => self.exchange.is_none(),
            _ => false,
        };
        if is_expected {
            Ok(method)
        } else {
            Err(violation("unexpected AUTH packet at this stage of authentication"))
        }
    }

    /// Records that a step of the client was passed to the driver.
    pub(crate) fn on_step_requested(&mut self, method: &ByteString) {
        self.method = Some(method.clone());
        self.exchange = Some(AuthExchange::AwaitingDriver);
    }

    /// Records that the driver has challenged the client to send another step.
    pub(super) fn on_challenge(&mut self) {
        self.exchange = Some(AuthExchange::AwaitingClient);
    }

    /// Ends the exchange, because the client is authenticated.
    pub(super) fn on_success(&mut self) {
        self.exchange = None;
    }
}
