//! Released names within modules that still exist. Each of those modules re-exports its entry here.

pub(crate) mod config {
    pub use crate::config::{
        InvalidOption as Complaint, ParseDiscoveryError as NoDiscovery, ParseNetworkError as NoNetwork,
    };
}
