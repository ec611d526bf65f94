//! The architectures and invariants that this program knows: the built-in ones, and those of another crate.

use crate::architectures::{self, Architecture, Shortcoming};
use crate::checkers::{self, Checker};
use broker_core::extension::{self, Extension};

/// The lowest number of an added invariant. Lower numbers are reserved for built-in ones.
const INVARIANT_NUMBER_MIN: u8 = 200;

/// The additions of another crate. After [`Registry::install`], all `chaos` commands offer its architectures,
/// and check its invariants.
#[derive(Debug, Default)]
#[must_use]
pub struct Registry {
    architectures: Vec<(Extension, &'static [Shortcoming])>,
    invariants: Vec<Checker>,
}

impl Registry {
    /// Adds an architecture with its own known limitations. A routing strategy also inherits those of its
    /// overlay.
    pub fn architecture(mut self, extension: Extension, limitations: &'static [Shortcoming]) -> Self {
        self.architectures.push((extension, limitations));
        self
    }

    /// Adds an invariant for all architectures. Its number must be 200 or higher.
    pub fn invariant(mut self, checker: Checker) -> Self {
        self.invariants.push(checker);
        self
    }

    /// Registers the additions, also with the broker core. Call it once, at the start of `main`.
    ///
    /// # Errors
    /// If a name or a number is invalid or taken, or if the registry is already in use.
    pub fn install(self) -> Result<(), String> {
        let invariants = self.all_invariants()?;
        let extensions: Vec<Extension> = self.architectures.iter().map(|(extension, _)| *extension).collect();
        extension::register(&extensions)?;
        let added = self.architectures.iter().map(|(extension, own)| Architecture::of(*extension, own));
        let all = architectures::ALL.into_iter().chain(added).collect();
        if architectures::REGISTERED.set(all).is_err() || checkers::REGISTERED.set(invariants).is_err() {
            return Err("the registry is already in use; install it once, at the start of `main`".to_owned());
        }
        Ok(())
    }

    /// The built-in and the added invariants, in the order of their numbers.
    fn all_invariants(&self) -> Result<Vec<Checker>, String> {
        let mut all = checkers::ALL.to_vec();
        for checker in &self.invariants {
            let Checker { number, name, .. } = *checker;
            let is_taken = all.iter().any(|known| known.number == number || known.name == name);
            if is_taken || number < INVARIANT_NUMBER_MIN {
                return Err(format!(
                    "the invariant {number} {name} needs an unused name, and an unused number of at least \
                     {INVARIANT_NUMBER_MIN}"
                ));
            }
            all.push(*checker);
        }
        all.sort_by_key(|checker| checker.number);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::{Checker, Extension, Registry, architectures, checkers, extension};

    #[test]
    fn an_invariant_needs_its_own_name_and_number() {
        let checker = |number, name| Checker { number, name, ..checkers::ALL[0] };
        let add = |other| Registry::default().invariant(checker(200, "A")).invariant(other).all_invariants();
        assert_eq!(add(checker(201, "B")).map(|all| all.len()), Ok(checkers::ALL.len() + 2));
        for (number, name) in [(199, "B"), (200, "B"), (201, "A"), (201, "NoAcknowledgedLoss")] {
            assert!(add(checker(number, name)).is_err(), "{number} {name}");
        }
    }

    #[test]
    fn built_in_architectures_cannot_be_replaced() {
        for architecture in architectures::ALL {
            let namesake = Extension::placement(architecture.name, &extension::ConsistentHashing);
            let installed = Registry::default().architecture(namesake, &[]).install();
            assert!(installed.is_err_and(|error| error.contains("is taken")), "{}", architecture.name);
        }
    }
}
