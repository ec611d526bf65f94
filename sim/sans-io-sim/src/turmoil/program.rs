//! The hosts and clients of a program, as the user registers them.

use crate::host::Node;
use crate::machine::{Input, Io, Machine, ProcessError};
use crate::time::Duration;
use crate::world::NodeConfig;
use std::fmt::Debug;
use std::pin::Pin;
use std::rc::Rc;
use std::time::UNIX_EPOCH;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

type HostTask<T> = Pin<Box<dyn Future<Output = turmoil::Result<T>>>>;
pub(super) type HostCode = Rc<dyn Fn() -> HostTask<()>>;
pub(super) type ClientCode<Q, A> = Rc<dyn Fn(Q) -> HostTask<Option<A>>>;

pub(super) enum HostRole<Q, A> {
    Host(HostCode),
    Client(ClientCode<Q, A>),
}

/// The hosts and clients of one run, with requests of type `Q` and answers of type `A`.
/// [`Campaign::turmoil`](crate::Campaign::turmoil) provides it in place of a `turmoil::Sim`.
pub struct Program<Q, A> {
    pub(super) builder: turmoil::Builder,
    /// The host name and the software of each node.
    pub(super) nodes: Vec<(String, HostRole<Q, A>)>,
    pub(super) call_timeout: Duration,
}

impl<Q, A> Program<Q, A> {
    pub(super) fn new() -> Self {
        let mut builder = turmoil::Builder::new();
        // turmoil's default is the real time.
        builder.epoch(UNIX_EPOCH + Duration::from_millis(NodeConfig::new(String::new()).wall_ms));
        Program { builder, nodes: Vec::new(), call_timeout: CALL_TIMEOUT }
    }

    /// Adds a host, like `turmoil::Sim::host`. `software` is called at each start of the host.
    ///
    /// # Panics
    /// If the name is taken.
    pub fn host<F>(&mut self, name: impl Into<String>, software: impl Fn() -> F + 'static)
    where
        F: Future<Output = turmoil::Result> + 'static,
    {
        self.add(name.into(), HostRole::Host(Rc::new(move || Box::pin(software()))));
    }

    /// Adds a client host, on which `call` performs each request in a task of its own. The
    /// [clients of the campaign](crate::Campaign::clients) are assigned to these hosts in turn. Each client
    /// host also performs the request of [`Campaign::last`](crate::Campaign::last).
    ///
    /// `call` returns `Ok(Some(answer))`, or `Ok(None)` if it gives up: the request then may or may not have
    /// taken effect. An error fails the run. To spread calls over servers, name one in each request.
    ///
    /// # Panics
    /// If the name is taken.
    pub fn client<F>(&mut self, name: impl Into<String>, call: impl Fn(Q) -> F + 'static)
    where
        F: Future<Output = turmoil::Result<Option<A>>> + 'static,
    {
        self.add(name.into(), HostRole::Client(Rc::new(move |request| Box::pin(call(request)))));
    }

    /// Sets the time for which a call may run after all faults have ended. A longer call fails the run. The
    /// default is 5 s.
    pub fn call_timeout(&mut self, timeout: Duration) {
        self.call_timeout = timeout;
    }

    /// turmoil's settings, such as the tick, the capacity of sockets and the file system. The campaign
    /// overrides the seed, the duration, the message latency and the failure rate of links.
    pub fn builder(&mut self) -> &mut turmoil::Builder {
        &mut self.builder
    }

    /// The nodes that are hosts, and those that are clients.
    pub(super) fn hosts_and_clients(&self) -> (Vec<Node>, Vec<Node>) {
        (0..self.nodes.len()).map(Node).partition(|node| matches!(self.nodes[node.0].1, HostRole::Host(_)))
    }

    fn add(&mut self, name: String, software: HostRole<Q, A>) {
        let is_taken = self.nodes.iter().any(|(other, _)| *other == name);
        assert!(!is_taken, "two hosts or clients are named {name:?}; rename one of them");
        self.nodes.push((name, software));
    }
}

/// Names the request and answer types for [`Campaign`](crate::Campaign) and [`History`](crate::History). Only
/// turmoil can run a program, so the methods return an error.
impl<Q: Clone + Debug + Send + Sync, A: Clone + Debug> Machine for Program<Q, A> {
    type Message = ();
    type Request = Q;
    type Answer = A;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Err(UNREGISTERED.into())
    }

    fn handle(&mut self, _: Input<Self>, _: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        Err(UNREGISTERED.into())
    }
}

const UNREGISTERED: &str = "the program has no hosts; add them with `Campaign::turmoil`";
