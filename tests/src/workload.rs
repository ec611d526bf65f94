//! Publishers and subscribers of numbered messages that run in the background, and fail over between the
//! nodes of a cluster.

use crate::numbered::{NumberedPublisher, NumberedSubscriber};
use crate::{Cluster, TIMEOUT, block_on, is_connection_lost, is_unavailable};
use broker_core::codec::{QoS, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The timeout for an acknowledgement or a failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// The number of connection attempts without progress, after which a client gives up.
const ATTEMPTS_MAX: u32 = 4_000;

/// A publisher: the node that it first connects to, its protocol version, topic and QoS.
pub type PublisherSpec = (u8, Version, &'static str, QoS);

/// A subscriber: the node that it first connects to, its protocol version, name and filter, and the indices
/// of the publishers whose topics match.
pub type SubscriberSpec = (u8, Version, &'static str, &'static str, &'static [usize]);

/// A publisher has received an acknowledgement, or a subscriber a message.
#[derive(Clone, Copy, Debug)]
pub struct ProgressEvent {
    /// The index of the client. Publishers come first.
    pub client: usize,
    /// The node that the client is connected to.
    pub node: u8,
}

/// Running clients. Dropping the workload makes them stop.
pub struct Workload {
    shared: Arc<SharedWorkload>,
    progress: Receiver<ProgressEvent>,
    publishers: Vec<JoinHandle<NumberedPublisher>>,
    subscribers: Vec<(JoinHandle<NumberedSubscriber>, &'static [usize])>,
}

struct SharedWorkload {
    state: Mutex<WorkloadState>,
    changed: Condvar,
    progress: Sender<ProgressEvent>,
}

#[derive(Default)]
struct WorkloadState {
    /// The nodes that clients may connect to.
    nodes: BTreeMap<u8, SocketAddr>,
    clients: Vec<ClientState>,
    is_finishing: bool,
    is_dropped: bool,
}

#[derive(Default)]
struct ClientState {
    node: u8,
    progress_count: u64,
    /// The connection attempts since the last progress.
    attempts: u32,
    last_progress: Option<Instant>,
    longest_pause: Duration,
}

impl Workload {
    /// Creates the subscriptions at node 2, and starts all clients.
    pub fn start(cluster: &Cluster, publishers: &[PublisherSpec], subscribers: &[SubscriberSpec]) -> Self {
        let nodes = cluster.nodes().map(|node| (node, cluster.address(node))).collect();
        Workload::start_at(nodes, publishers, subscribers)
    }

    /// Like [`Workload::start`], with the address of each node. A single node serves all clients.
    pub fn start_at(
        nodes: BTreeMap<u8, SocketAddr>,
        publishers: &[PublisherSpec],
        subscribers: &[SubscriberSpec],
    ) -> Self {
        Workload::start_paced(nodes, publishers, subscribers, Duration::ZERO, TIMEOUT)
    }

    /// Like [`Workload::start_at`], with the `interval` between the messages of a publisher, and with the
    /// longest time for which a subscriber waits for a message.
    pub fn start_paced(
        nodes: BTreeMap<u8, SocketAddr>,
        publishers: &[PublisherSpec],
        subscribers: &[SubscriberSpec],
        interval: Duration,
        silence_max: Duration,
    ) -> Self {
        let subscribe_at = *nodes.get(&2).unwrap_or_else(|| &nodes[&1]);
        let first_nodes = publishers.iter().map(|spec| spec.0).chain(subscribers.iter().map(|spec| spec.0));
        let state = Mutex::new(WorkloadState {
            nodes,
            clients: first_nodes.map(|node| ClientState { node, ..ClientState::default() }).collect(),
            ..WorkloadState::default()
        });
        let (sender, progress) = mpsc::channel();
        let shared = Arc::new(SharedWorkload { state, changed: Condvar::new(), progress: sender });
        let subscribe = |(client, &(_, version, name, filter, sources)): (usize, &SubscriberSpec)| {
            let mut subscriber = NumberedSubscriber::subscribe(subscribe_at, version, name, &[filter]);
            let shared = shared.clone();
            let thread = thread::spawn(move || {
                let (mut session, record) = (subscriber.session(), || shared.record(client));
                shared.fail_over(client, |at| {
                    block_on(subscriber.resume(session.at(at), sources.len(), silence_max, record))
                });
                subscriber
            });
            (thread, sources)
        };
        let publish = |(client, &(_, version, topic, qos)): (usize, &PublisherSpec)| {
            let (mut publisher, shared) = (NumberedPublisher::new(version, topic, qos), shared.clone());
            thread::spawn(move || {
                let continues = || !shared.state().is_finishing;
                let (mut session, record) = (publisher.session(), || shared.record(client));
                shared.fail_over(client, |at| {
                    block_on(publisher.resume(session.at(at), interval, continues, record))
                });
                publisher
            })
        };
        let subscribers = (publishers.len()..).zip(subscribers).map(subscribe).collect();
        let publishers = publishers.iter().enumerate().map(publish).collect();
        Workload { shared, progress, publishers, subscribers }
    }

    /// Lets clients connect to a node.
    pub fn add_node(&self, cluster: &Cluster, node: u8) {
        self.add_node_at(node, cluster.address(node));
    }

    /// Lets clients connect to a node at `address`.
    pub fn add_node_at(&self, node: u8, address: SocketAddr) {
        self.shared.state().nodes.insert(node, address);
        self.shared.changed.notify_all();
    }

    /// Keeps clients from connecting to a node. Existing connections stay.
    pub fn remove_node(&self, node: u8) {
        self.shared.state().nodes.remove(&node);
    }

    /// The current node of a client.
    pub fn node_of(&self, client: usize) -> u8 {
        self.shared.state().clients[client].node
    }

    /// The number of acknowledgements or messages that a client has received.
    pub fn progress_count(&self, client: usize) -> u64 {
        self.shared.state().clients[client].progress_count
    }

    /// Discards earlier reports, so that [`Workload::await_progress`] sees only new progress.
    pub fn discard_progress(&self) {
        self.progress.try_iter().for_each(drop);
    }

    /// Passes reports of progress to `is_done`, until it returns true.
    #[track_caller]
    pub fn await_progress(&self, mut is_done: impl FnMut(ProgressEvent) -> bool) {
        let deadline = Instant::now() + FAILOVER_TIMEOUT;
        loop {
            let timeout = deadline.checked_duration_since(Instant::now());
            let progress = timeout.and_then(|timeout| self.progress.recv_timeout(timeout).ok());
            if is_done(progress.expect("the clients make the expected progress in time")) {
                return;
            }
        }
    }

    /// Waits until the publishers together have received `count` new acknowledgements.
    #[track_caller]
    pub fn await_acknowledgements(&self, mut count: u64) {
        self.discard_progress();
        self.await_progress(|progress| {
            count -= u64::from(progress.client < self.publishers.len());
            count == 0
        });
    }

    /// Waits until every client makes new progress, at another node than `except`.
    #[track_caller]
    pub fn await_all_clients(&self, except: Option<u8>) {
        self.discard_progress();
        let mut clients = BTreeSet::new();
        self.await_progress(|progress| {
            clients.extend((Some(progress.node) != except).then_some(progress.client));
            clients.len() == self.publishers.len() + self.subscribers.len()
        });
    }

    /// Lets the publishers end, and waits until the subscribers have received their last messages.
    pub fn finish(mut self) -> WorkloadOutcome {
        self.shared.state().is_finishing = true;
        let publishers = self.publishers.drain(..).map(|thread| thread.join().expect("the publisher ends"));
        let publishers = publishers.collect();
        let join =
            |(thread, sources): (JoinHandle<_>, _)| (thread.join().expect("the subscriber ends"), sources);
        let subscribers = self.subscribers.drain(..).map(join).collect();
        let longest_pauses = self.shared.state().clients.iter().map(|client| client.longest_pause).collect();
        WorkloadOutcome { publishers, subscribers, longest_pauses }
    }

    /// Like [`Workload::finish`], for publishers whose `subscribers` use other nodes.
    pub fn finish_with(self, subscribers: Workload) -> WorkloadOutcome {
        let (source, sink) = (self.finish(), subscribers.finish());
        let longest_pauses = [source.longest_pauses, sink.longest_pauses].concat();
        WorkloadOutcome { publishers: source.publishers, subscribers: sink.subscribers, longest_pauses }
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        (state.is_finishing, state.is_dropped) = (true, true);
        self.shared.changed.notify_all();
    }
}

impl SharedWorkload {
    /// Calls `run` with the address of one node after another, until it succeeds.
    fn fail_over(&self, client: usize, mut run: impl FnMut(SocketAddr) -> io::Result<()>) {
        let mut first = self.state().clients[client].node;
        loop {
            let has_no_node = |state: &mut WorkloadState| state.nodes.is_empty() && !state.is_dropped;
            let waited = self.changed.wait_timeout_while(self.state(), FAILOVER_TIMEOUT, has_no_node);
            let (mut state, _) = waited.expect("the mutex is not poisoned");
            let next = state.nodes.range(first..).chain(&state.nodes).next().filter(|_| !state.is_dropped);
            let Some((&node, &address)) = next else {
                let is_dropped = state.is_dropped;
                drop(state);
                return assert!(is_dropped, "no node is available for client {client}");
            };
            state.clients[client].node = node;
            state.clients[client].attempts += 1;
            let is_patient = state.clients[client].attempts <= ATTEMPTS_MAX;
            drop(state);
            match run(address) {
                Ok(()) => return,
                Err(error) if is_patient && (is_connection_lost(&error) || is_unavailable(&error)) => {
                    first = node + 1;
                }
                Err(error) => panic!("client {client} at node {node}: {error}"),
            }
            thread::sleep(RECONNECT_DELAY);
        }
    }

    fn record(&self, client: usize) {
        let (state, now) = (&mut self.state().clients[client], Instant::now());
        let pause = state.last_progress.replace(now).map_or(Duration::ZERO, |last| now - last);
        state.longest_pause = state.longest_pause.max(pause);
        state.progress_count += 1;
        state.attempts = 0;
        // The receiver is gone if the test has failed.
        let _ = self.progress.send(ProgressEvent { client, node: state.node });
    }

    fn state(&self) -> MutexGuard<'_, WorkloadState> {
        self.state.lock().expect("the mutex is not poisoned")
    }
}

/// The clients of a finished [`Workload`].
pub struct WorkloadOutcome {
    /// The publishers, in the order of their specifications.
    pub publishers: Vec<NumberedPublisher>,
    /// Each subscriber, with the publishers that it matches.
    pub subscribers: Vec<(NumberedSubscriber, &'static [usize])>,
    /// For each client, the longest time without progress.
    pub longest_pauses: Vec<Duration>,
}

impl WorkloadOutcome {
    /// Applies [`NumberedPublisher::assert_delivered`] to each subscriber, and returns the number of
    /// messages.
    pub fn assert_delivered(&self) -> u64 {
        for (subscriber, sources) in &self.subscribers {
            sources.iter().for_each(|source| self.publishers[*source].assert_delivered(subscriber));
        }
        self.publishers.iter().map(NumberedPublisher::sent).sum()
    }
}

/// Formats the median and the maximum of `times`.
pub fn median_and_maximum(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let Some(longest) = times.last() else { return "(no samples)".to_owned() };
    format!("{} ms (median), {} ms (longest)", times[times.len() / 2].as_millis(), longest.as_millis())
}
