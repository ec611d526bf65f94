//! Architectures that another crate defines.
//!
//! An [`Extension`] gives a name to a [`RoutingStrategy`], a [`Router`] or a [`PlacementPolicy`]. After
//! [`register`], that name is valid wherever the name of a built-in architecture is.
//! `docs/guide/extending.md` is the guide.
//!
//! # Example
//!
//! ```
//! use broker_core::extension::{self, Extension, Hop, RoutingStrategy};
//!
//! /// Every message passes through the first member.
//! struct Star;
//!
//! impl RoutingStrategy for Star {
//!     fn forwards(&self, hop: &Hop<'_>) -> bool {
//!         let hub = hop.members().next();
//!         (hub == Some(hop.node()) || hub == Some(hop.to())) && hop.from() != Some(hop.to())
//!     }
//! }
//!
//! const STAR: Extension = Extension::routing("star", &Star);
//! extension::register(&[STAR])?;
//! assert_eq!(extension::find("star"), Some(STAR));
//! # Ok::<(), String>(())
//! ```

mod options;
mod router;
pub(crate) mod routing;

pub use crate::membership::layout::{ConsistentHashing, PlacementPolicy};
pub use options::RoutingOptions;
pub use router::{RoutedMessage, Router, RouterContext, RouterEvent, RouterFactory};
pub use routing::{Hop, Overlay, RoutingStrategy};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::OnceLock;

/// The names of the built-in architectures and of their variants, and the prefix of the cluster scenarios.
const RESERVED_NAMES: [&str; 11] = [
    "bridged",
    "bridges",
    "centralized",
    "cluster",
    "flooding",
    "flooding-memory",
    "ownership",
    "routes",
    "routes-refusing",
    "single-log",
    "tree",
];

/// Logs and files refer to extensions by name. The first read fixes the list, so that a name has one meaning
/// for the life of the process.
static REGISTERED: OnceLock<Vec<Extension>> = OnceLock::new();

/// A named architecture of another crate. It is compared and serialized by its name.
#[derive(Clone, Copy)]
pub struct Extension {
    name: &'static str,
    kind: ExtensionKind,
}

#[derive(Clone, Copy)]
enum ExtensionKind {
    Routing(&'static dyn RoutingStrategy),
    Router(&'static [(&'static str, i64)], RouterFactory),
    Placement(&'static dyn PlacementPolicy),
}

impl Extension {
    /// A federation of unreplicated brokers, which forward messages as `strategy` decides.
    pub const fn routing(name: &'static str, strategy: &'static dyn RoutingStrategy) -> Self {
        Extension { name, kind: ExtensionKind::Routing(strategy) }
    }

    /// A federation of unreplicated brokers, each of which runs a [`Router`]. `parameters` has the name and
    /// the default of each number that the router [reads](RouterContext::parameter).
    pub const fn router(
        name: &'static str,
        parameters: &'static [(&'static str, i64)],
        factory: RouterFactory,
    ) -> Self {
        Extension { name, kind: ExtensionKind::Router(parameters, factory) }
    }

    /// The architecture `ownership`, with replicas and leaders placed by `policy`.
    pub const fn placement(name: &'static str, policy: &'static dyn PlacementPolicy) -> Self {
        Extension { name, kind: ExtensionKind::Placement(policy) }
    }

    /// The name on command lines and in files.
    pub fn name(self) -> &'static str {
        self.name
    }

    /// The routing strategy, if the architecture is federated. Beside a [`Router`], it floods the messages that
    /// the router does not see, such as wills.
    pub fn routing_strategy(self) -> Option<&'static dyn RoutingStrategy> {
        match self.kind {
            ExtensionKind::Routing(strategy) => Some(strategy),
            ExtensionKind::Router(..) => Some(&routing::FLOODING),
            ExtensionKind::Placement(_) => None,
        }
    }

    /// The function that creates a node's router, if the architecture has routers.
    pub fn router_factory(self) -> Option<RouterFactory> {
        if let ExtensionKind::Router(_, factory) = self.kind { Some(factory) } else { None }
    }

    /// The name and the default of each parameter of the router.
    pub fn parameters(self) -> &'static [(&'static str, i64)] {
        if let ExtensionKind::Router(parameters, _) = self.kind { parameters } else { &[] }
    }

    /// The placement policy, if the architecture is replicated.
    pub fn placement_policy(self) -> Option<&'static dyn PlacementPolicy> {
        match self.kind {
            ExtensionKind::Routing(_) | ExtensionKind::Router(..) => None,
            ExtensionKind::Placement(policy) => Some(policy),
        }
    }
}

/// Registers all extensions of this program. Call it once, at the start of `main`.
///
/// # Errors
/// If a name is taken, or has other characters than lowercase letters, digits and hyphens. Also if the
/// registry has already been written or read.
pub fn register(extensions: &[Extension]) -> Result<(), String> {
    check_names(extensions)?;
    REGISTERED
        .set(extensions.to_vec())
        .map_err(|_| "the registry is already in use; register once, at the start of `main`".to_owned())
}

/// The registered extensions, in the order of registration.
pub fn all() -> &'static [Extension] {
    REGISTERED.get_or_init(Vec::new)
}

/// The registered extension with this name.
pub fn find(name: &str) -> Option<Extension> {
    all().iter().copied().find(|extension| extension.name == name)
}

fn check_names(extensions: &[Extension]) -> Result<(), String> {
    for (index, extension) in extensions.iter().enumerate() {
        let name = extension.name;
        if name.is_empty() || !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
            return Err(format!("invalid architecture name {name:?}; use a-z, 0-9 and hyphens"));
        }
        if RESERVED_NAMES.contains(&name) || extensions[..index].contains(extension) {
            return Err(format!("the architecture name {name:?} is taken; choose another"));
        }
    }
    Ok(())
}

impl PartialEq for Extension {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Extension {}

impl fmt::Debug for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Serialize for Extension {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name)
    }
}

impl<'de> Deserialize<'de> for Extension {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        find(&name).ok_or_else(|| {
            D::Error::custom(format!("unknown architecture {name:?}; use the program that registers it"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ConsistentHashing, Extension, all, check_names, register};

    #[test]
    fn names_must_be_new_and_plain() {
        let named = |name| Extension::placement(name, &ConsistentHashing);
        assert_eq!(check_names(&[named("a"), named("ring-2")]), Ok(()));
        for name in ["a", "tree", "", "a b", "a:b", "a/b"] {
            assert!(check_names(&[named("a"), named(name)]).is_err(), "{name}");
        }
    }

    #[test]
    fn registration_after_the_first_read_is_refused() {
        assert!(all().is_empty());
        assert!(register(&[]).is_err());
    }
}
