//! Selects the broker core that the simulated nodes run.

use broker_core::broker::{self, OpenOptions};
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Setup};

/// A factory for the broker core of a node: the production core, or a core with a seeded bug.
pub trait BrokerFactory {
    /// Opens a core.
    ///
    /// # Errors
    /// A message that says why the core cannot start from the recovered data.
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String>;

    /// Whether the state monitor checks the cores. Otherwise a bug shows only in its effects on clients.
    fn is_monitored(&self) -> bool {
        true
    }
}

impl<F> BrokerFactory for F
where
    F: Fn(OpenOptions, Setup, Recovered, Instant) -> Result<Box<dyn Broker>, String>,
{
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        self(options, setup, recovered, now)
    }
}

/// Opens the production core.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreFactory;

impl BrokerFactory for CoreFactory {
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let broker = broker::open_with(options, setup, recovered, now);
        Ok(Box::new(broker.map_err(|error| error.to_string())?))
    }
}

/// Implements methods of [`Broker`] by forwarding them to the wrapped broker in a field, as in
/// `forward_broker!(core: set_wall, deadline);`. A method that is not listed keeps its default. Without a
/// list, all methods but `handle` and `drain` are forwarded.
#[macro_export]
macro_rules! forward_broker {
    ($field:ident) => {
        $crate::forward_broker!(
            $field: set_wall, deadline, set_room, snapshot_given_up, may_stop, states, metadata, prove_user,
            proven_user, take_auth_requests, answer_auth, connected, set_permissions, set_rate_limits,
            set_auth_methods, set_memory, segment_port, inspect
        );

        fn inspect_mut(&mut self) -> Option<&mut dyn std::any::Any> {
            self.$field.inspect_mut()
        }

        fn announce(&mut self, now: broker_core::time::Instant, topic: &str, text: String) {
            self.$field.announce(now, topic, text);
        }

        fn view(&self) -> Option<&dyn broker_core::view::MonitoringView> {
            self.$field.view()
        }

        fn trace(&mut self, filters: Vec<broker_core::view::TraceFilter>) {
            self.$field.trace(filters);
        }

        fn take_traced(&mut self) -> broker_core::view::TraceBatch {
            self.$field.take_traced()
        }

        fn needs_sync_wakeup(&self) -> bool {
            self.$field.needs_sync_wakeup()
        }

        fn request_snapshot(&mut self) {
            self.$field.request_snapshot();
        }
    };
    ($field:ident: $($method:ident),+ $(,)?) => {
        $($crate::forward_broker!(@$method $field);)+
    };
    (@set_wall $field:ident) => {
        fn set_wall(&mut self, now: broker_core::time::Instant, wall: broker_core::time::WallTime) {
            self.$field.set_wall(now, wall);
        }
    };
    (@prove_user $field:ident) => {
        fn prove_user(&mut self, conn: broker_core::ids::ConnId, user: &str) {
            self.$field.prove_user(conn, user);
        }
    };
    (@proven_user $field:ident) => {
        fn proven_user(&self, conn: broker_core::ids::ConnId) -> Option<&str> {
            self.$field.proven_user(conn)
        }
    };
    (@take_auth_requests $field:ident) => {
        fn take_auth_requests(&mut self) -> Vec<broker_core::auth::AuthRequest> {
            self.$field.take_auth_requests()
        }
    };
    (@answer_auth $field:ident) => {
        fn answer_auth(
            &mut self,
            now: broker_core::time::Instant,
            conn: broker_core::ids::ConnId,
            answer: broker_core::auth::AuthResponse,
        ) {
            self.$field.answer_auth(now, conn, answer);
        }
    };
    (@connected $field:ident) => {
        fn connected(&self) -> Vec<broker_core::ClientPrincipal> {
            self.$field.connected()
        }
    };
    (@set_permissions $field:ident) => {
        fn set_permissions(
            &mut self,
            conn: broker_core::ids::ConnId,
            permissions: Option<std::sync::Arc<broker_core::auth::Permissions>>,
        ) {
            self.$field.set_permissions(conn, permissions);
        }
    };
    (@set_memory $field:ident) => {
        fn set_memory(&mut self, now: broker_core::time::Instant, memory: broker_core::MemoryPressure) {
            self.$field.set_memory(now, memory);
        }
    };
    (@set_rate_limits $field:ident) => {
        fn set_rate_limits(&mut self, rates: broker_core::RateLimits) {
            self.$field.set_rate_limits(rates);
        }
    };
    (@set_auth_methods $field:ident) => {
        fn set_auth_methods(&mut self, methods: &[&'static str]) {
            self.$field.set_auth_methods(methods);
        }
    };
    (@deadline $field:ident) => {
        fn deadline(&self) -> Option<(broker_core::time::Instant, broker_core::TimerKind)> {
            self.$field.deadline()
        }
    };
    (@set_room $field:ident) => {
        fn set_room(&mut self, now: broker_core::time::Instant, space: broker_core::wal::DiskSpace) {
            self.$field.set_room(now, space);
        }
    };
    (@snapshot_given_up $field:ident) => {
        fn snapshot_given_up(&mut self, now: broker_core::time::Instant, upto: broker_core::ids::Lsn) {
            self.$field.snapshot_given_up(now, upto);
        }
    };
    (@may_stop $field:ident) => {
        fn may_stop(&self) -> bool {
            self.$field.may_stop()
        }
    };
    (@states $field:ident) => {
        fn states(&self) -> std::collections::BTreeMap<broker_core::ids::ShardId, String> {
            self.$field.states()
        }
    };
    (@metadata $field:ident) => {
        fn metadata(&self) -> Option<&broker_core::membership::ClusterMetadata> {
            self.$field.metadata()
        }
    };
    (@segment_port $field:ident) => {
        fn segment_port(&mut self) -> Option<&mut broker_core::internal::backlog::SegmentIoQueues> {
            self.$field.segment_port()
        }
    };
    (@inspect $field:ident) => {
        fn inspect(&self) -> Option<&dyn std::any::Any> {
            self.$field.inspect()
        }
    };
}
