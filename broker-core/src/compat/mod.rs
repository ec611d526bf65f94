//! The paths and signatures of released items that have since been moved, renamed or replaced.
//!
//! Everything here is hidden from the documentation and exists only so that programs written for an
//! earlier release still compile. No other code in the workspace uses it. `tests/released-api`
//! checks that it is complete; see `docs/compatibility.md`.

#![allow(deprecated, reason = "this module defines and re-exports the deprecated items")]

/// Defines each released method as a call of its successor, which takes the same arguments.
macro_rules! renamed {
    ($(fn $old:ident($this:ty $(, $arg:ident: $type:ty)*) $(-> $result:ty)? => $($new:ident).+;)*) => {$(
        #[doc(hidden)]
        pub fn $old(self: $this $(, $arg: $type)*) $(-> $result)? {
            self$(.$new)+($($arg),*)
        }
    )*};
}

mod aliases;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod architecture_methods;
pub(crate) mod frames;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod gateway_methods;
pub(crate) mod modules;
pub(crate) mod names;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod raft_methods;
mod retained_store;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod shard_methods;
