//! Type aliases that were already deprecated when they were released.

use crate::architecture::centralized::StandaloneState;
use crate::architecture::ownership::MemberOpenError;
use crate::replication::configuration::MemberStep;
use crate::replication::local::LocalCommit;
use crate::shard::HubQueue;

/// The former name of [`LocalCommit`].
#[deprecated(note = "renamed to `LocalCommit`")]
pub type Commit<T> = LocalCommit<T>;

/// The former name of [`HubQueue`].
#[deprecated(note = "renamed to `HubQueue`")]
pub type Hub = HubQueue;

/// The former name of [`MemberOpenError`].
#[deprecated(note = "renamed to `MemberOpenError`")]
pub type OpenError = MemberOpenError;

/// The former name of [`StandaloneState`].
#[deprecated(note = "renamed to `StandaloneState`")]
pub type Opened = StandaloneState;

/// The former name of [`MemberStep`].
#[deprecated(note = "renamed to `MemberStep`")]
pub type Step = MemberStep;
