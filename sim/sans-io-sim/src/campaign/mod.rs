//! A campaign simulates a system with many seeds inside an ordinary `#[test]`, and checks each run.

mod case;
mod checks;
mod classify;
mod determinism;
mod drawing;
mod failure;
mod generate;
mod groups;
mod guided;
mod inspect;
mod reduce;
mod runs;
mod steps;
mod summary;
#[cfg(test)]
mod tests;
#[cfg(feature = "turmoil")]
mod turmoil;

pub use crate::fault_class::FaultClass;
pub use failure::Failure;
pub(crate) use failure::{command, folder, name_of_the_test};
pub use groups::FailureGroup;
pub use inspect::{CausalityReport, ClusterState, NodeState, StateTransition};
pub use runs::Strategy;
pub use summary::Summary;

use crate::disk::CrashModel;
use crate::fault::{Fault, FaultTrigger};
use crate::host::Node;
use crate::machine::{self, CampaignSetup, Client, Machine, RunOptions, RunOutcome, RunPlan};
use crate::rng::Rng;
use crate::time::Duration;
use crate::world::NetworkConfig;
use checks::HistoryCheck;
use std::any::Any;
use std::ops::{Range, RangeInclusive};

/// A generator of random client requests.
type Workload<M> = Box<dyn Fn(&mut Rng) -> <M as Machine>::Request + Sync>;

const FAULT_PERIOD: Duration = Duration::from_secs(4);

/// A system under test, with its workload, its faults and its invariants.
///
/// Create it with a request generator, add invariants, and call [`Campaign::run`].
///
/// ```
/// use sans_io_sim::{Violation, Campaign, ProcessError, Input, Io, Machine};
///
/// /// Answers with twice the number that it is asked.
/// struct Doubles;
///
/// impl Machine for Doubles {
///     type Message = ();
///     type Request = u64;
///     type Answer = u64;
///
///     fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
///         Ok(Doubles)
///     }
///
///     fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
///         if let Input::Request(id, number) = input {
///             io.answer(id, 2 * number);
///         }
///         Ok(())
///     }
/// }
///
/// let campaign = Campaign::<Doubles>::new(|random| random.below(100)).check("answers are right", |history| {
///     for operation in history.operations() {
///         if let Some((_, answer)) = operation.answer
///             && *answer != 2 * operation.request
///         {
///             return Err(Violation::from("an answer is wrong").about([operation.id]));
///         }
///     }
///     Ok(())
/// });
/// assert_eq!(campaign.try_run(0..100).unwrap().runs, 100);
/// ```
pub struct Campaign<M: Machine> {
    setup: CampaignSetup<M>,
    /// `None` if the clients choose their own requests.
    workload: Option<Workload<M>>,
    clients: usize,
    /// The number of requests of each client.
    requests: u32,
    fault_period: Duration,
    fault_classes: Vec<FaultClass>,
    /// The faults that every run has.
    script: Vec<(FaultTrigger, Duration, Fault)>,
    /// The number of nodes that join during a run.
    joining: usize,
    checks: Vec<(&'static str, HistoryCheck<M>)>,
    required_markers: Vec<&'static str>,
    failure_domains: Vec<Vec<Node>>,
    faults_in_first_start: bool,
    compare_disk_calls: bool,
    keep_going: bool,
    strategy: Strategy,
    threads: usize,
}

impl<M: Machine> Campaign<M> {
    /// Creates a campaign with three nodes, the faults of [`FaultClass::USUAL`], and two clients that each
    /// send 12 requests from `workload` to random nodes. For unique request values, use [`Rng::next_u64`].
    pub fn new(workload: impl Fn(&mut Rng) -> M::Request + Sync + 'static) -> Self {
        Campaign { workload: Some(Box::new(workload)), ..Campaign::without_clients() }
    }

    /// Like [`Campaign::new`], with clients that choose each request from their earlier answers.
    /// `new_client` gets the index of the client.
    pub fn with_clients<C: Client<M> + 'static>(new_client: impl Fn(usize) -> C + Sync + 'static) -> Self {
        let mut campaign = Campaign::without_clients();
        campaign.setup.new_client = Some(Box::new(move |index| Box::new(new_client(index))));
        campaign
    }

    fn without_clients() -> Self {
        let setup = CampaignSetup {
            backend: None,
            nodes: 3,
            network: NetworkConfig::default(),
            crash_model: CrashModel::from_env().unwrap_or_default(),
            version: 0,
            request_timeout: FAULT_PERIOD / 8,
            settle: Duration::from_secs(3),
            last_request: None,
            config: None,
            new_client: None,
            invariants: Vec::new(),
            liveness: Vec::new(),
        };
        Campaign {
            setup,
            workload: None,
            clients: 2,
            requests: 12,
            fault_period: FAULT_PERIOD,
            fault_classes: FaultClass::USUAL.to_vec(),
            script: Vec::new(),
            joining: 0,
            checks: Vec::new(),
            required_markers: Vec::new(),
            failure_domains: Vec::new(),
            faults_in_first_start: false,
            compare_disk_calls: true,
            keep_going: false,
            strategy: Strategy::default(),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// Sets the number of nodes.
    #[must_use]
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.setup.nodes = nodes;
        self
    }

    /// Sets the number of clients, and the number of requests of each.
    #[must_use]
    pub fn clients(mut self, clients: usize, requests: u32) -> Self {
        (self.clients, self.requests) = (clients, requests);
        self
    }

    /// Sets the configuration that machines read with [`Io::config`](crate::Io::config).
    #[must_use]
    pub fn config(mut self, config: impl Any + Sync) -> Self {
        self.setup.config = Some(Box::new(config));
        self
    }

    /// Sets the longest time from the start of a run until all faults end (the heal); the default is 4 s. The
    /// durations of faults scale with it, and a request times out after an eighth of it.
    #[must_use]
    pub fn fault_period(mut self, period: Duration) -> Self {
        (self.fault_period, self.setup.request_timeout) = (period, period / 8);
        self
    }

    /// Sets the classes from which faults are drawn.
    #[must_use]
    pub fn fault_classes(mut self, classes: &[FaultClass]) -> Self {
        self.fault_classes = classes.to_vec();
        self
    }

    /// Sets the outcomes that a power loss can have on each disk. `SIM_CRASH_MODEL` overrides this choice.
    #[must_use]
    pub fn crash_model(mut self, model: CrashModel) -> Self {
        self.setup.crash_model = CrashModel::from_env().unwrap_or(model);
        self
    }

    /// Declares groups of nodes that fail together, such as racks or zones. Guided search kills, powers
    /// off and partitions whole domains, in addition to single nodes, majorities and all nodes.
    #[must_use]
    pub fn failure_domains(mut self, domains: &[&[Node]]) -> Self {
        self.failure_domains = domains.iter().map(|domain| domain.to_vec()).collect();
        self
    }

    /// Lets guided search inject faults while the nodes initialize their empty disks at time zero. By
    /// default, random faults hit only later starts.
    #[must_use]
    pub fn faults_in_first_start(mut self) -> Self {
        self.faults_in_first_start = true;
        self
    }

    /// Sets the search strategy. The default is [`Strategy::Guided`].
    #[must_use]
    pub fn strategy(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// Sets the number of threads, which does not affect any run. The default is one for each core.
    #[must_use]
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads;
        self
    }

    /// Adds a scripted fault to every run. `trigger` is an [`Instant`](crate::Instant) or a
    /// [`PointTrigger`](crate::fault::PointTrigger). For scripted faults alone, pass no classes to
    /// [`Campaign::fault_classes`].
    #[must_use]
    pub fn inject(mut self, trigger: impl Into<FaultTrigger>, duration: Duration, fault: Fault) -> Self {
        self.script.push((trigger.into(), duration, fault));
        self
    }

    /// Keeps the last `nodes` nodes absent at first. Each joins at a random time before all faults end.
    #[must_use]
    pub fn joining(mut self, nodes: usize) -> Self {
        self.joining = nodes;
        self
    }

    /// Tests upgrades: all nodes start with a version below `newest`, and each restarts with `newest` at a
    /// random time. Machines read their version with [`Io::version`](crate::Io::version).
    #[must_use]
    pub fn versions(mut self, newest: u32) -> Self {
        self.setup.version = newest;
        self
    }

    /// Makes the nodes communicate with datagrams instead of connections.
    #[must_use]
    pub fn datagrams(mut self) -> Self {
        self.setup.network = NetworkConfig::Datagrams;
        self
    }

    /// Adds a final request: once all faults have been over for `settle`, each node gets `request` and must
    /// answer. Ordinary clients stop halfway through `settle`. Checks find the answers with
    /// [`History::last_answers`](crate::History::last_answers).
    #[must_use]
    pub fn last(mut self, request: M::Request, settle: Duration) -> Self {
        (self.setup.last_request, self.setup.settle) = (Some(request), settle);
        self
    }

    /// Runs the seeds from 0 to `seeds` on all cores. In the environment, `SIM_SEEDS` replaces that
    /// number, `SIM_SEED` runs a single seed, and `SIM_CASE` the shrunk case in the file that a failure
    /// has written. `SIM_STRATEGY` replaces the strategy with `blind` or `guided`, and `SIM_KEEP_GOING=1`
    /// [continues after failures](Campaign::keep_going). `SIM_CRASH_MODEL` selects a [`CrashModel`].
    ///
    /// Three variables add details to the report of a failure: `SIM_STEP=1` prints every
    /// [step](Failure::transitions), `SIM_AT=1.25s` the [state at that time](Failure::state_at), and
    /// `SIM_WHY=1` [when the failure was decided](Campaign::why).
    ///
    /// # Panics
    /// After printing the report of a failure. For `#[should_panic]`, the payload is `violated: ` followed by
    /// [`Failure::invariant`].
    #[expect(clippy::disallowed_methods, reason = "a campaign reads its settings from the environment")]
    pub fn run(&self, seeds: u64) -> Summary {
        let number = |name: &str| {
            let text = std::env::var(name).ok()?;
            Some(text.parse().unwrap_or_else(|_| panic!("{name} is '{text}'; set it to a number")))
        };
        let inspection = inspect::InspectionOptions::from_env();
        let strategy = match std::env::var("SIM_STRATEGY").as_deref() {
            Err(std::env::VarError::NotPresent) => self.strategy,
            Ok("blind") => Strategy::Blind,
            Ok("guided") => Strategy::Guided,
            Ok(text) => panic!("SIM_STRATEGY is '{text}'; set it to 'blind' or 'guided'"),
            Err(error) => panic!("SIM_STRATEGY: {error}; set it to 'blind' or 'guided'"),
        };
        let seeds = || match number("SIM_SEED") {
            Some(seed) => seed..=seed,
            None => inclusive(0..number("SIM_SEEDS").unwrap_or(seeds)),
        };
        // A replay needs the same settings from the environment.
        let complete_replay = |failure: &mut Failure| {
            let mut variables = "SIM_SEED=".to_owned();
            if strategy != self.strategy {
                variables = format!("SIM_STRATEGY={} {variables}", format!("{strategy:?}").to_lowercase());
            }
            if inspection.keep_going && !self.keep_going {
                variables = format!("SIM_KEEP_GOING=1 {variables}");
            }
            failure.timeline.replay = failure.timeline.replay.replacen("SIM_SEED=", &variables, 1);
        };
        let report = |mut failure: Box<Failure>| {
            complete_replay(&mut failure);
            (self.report(&failure, inspection), failure.invariant)
        };
        let result = match std::env::var("SIM_CASE") {
            Ok(file) => self.replay(&file).map_err(report),
            Err(_) if self.keep_going || inspection.keep_going => {
                self.run_grouped(seeds(), strategy).map_err(|mut failed| {
                    failed.groups.iter_mut().for_each(|group| complete_replay(&mut group.example));
                    (self.report_groups(&failed, inspection), failed.groups[0].example.invariant)
                })
            }
            Err(_) => self.run_all(seeds(), strategy).map_err(report),
        };
        match result {
            Ok(summary) => {
                println!("{summary}");
                summary
            }
            Err((report, invariant)) => {
                eprintln!("{report}");
                // Unlike `panic!`, this does not print the payload after the report.
                std::panic::resume_unwind(Box::new(format!("violated: {invariant}")))
            }
        }
    }

    /// Runs these seeds. Stops at the first failure, and shrinks it.
    ///
    /// # Errors
    /// The failure.
    ///
    /// # Panics
    /// If there are no seeds or no nodes.
    pub fn try_run(&self, seeds: Range<u64>) -> Result<Summary, Box<Failure>> {
        self.run_all(inclusive(seeds), self.strategy)
    }

    /// Returns the first of these seeds that fails, without shrinking or explaining its run.
    ///
    /// # Panics
    /// If there are no seeds or no nodes.
    pub fn first_failing_seed(&self, seeds: Range<u64>) -> Option<u64> {
        self.search(inclusive(seeds), self.strategy).err().map(|failed| failed.seed)
    }

    fn run_all(&self, seeds: RangeInclusive<u64>, strategy: Strategy) -> Result<Summary, Box<Failure>> {
        let summary = self.search(seeds, strategy).map_err(|failed| match failed.difference {
            Some(difference) => self.nondeterminism(failed.seed, &failed.plan, difference),
            None => self.explain(failed.seed, &failed.plan, self.threads),
        })?;
        self.require_coverage(summary)
    }

    /// Fails a campaign without a failing run if it tested nothing, or missed a required marker.
    fn require_coverage(&self, summary: Summary) -> Result<Summary, Box<Failure>> {
        // Require all coverage markers only if several seeds ran: a single run cannot be expected to reach
        // them all.
        let unreached = || summary.unreached(&self.required_markers).filter(|_| summary.runs > 1);
        match summary.vacuous().or_else(unreached) {
            Some(failure) => Err(Box::new(failure)),
            None => Ok(summary),
        }
    }

    fn perform(&self, plan: &RunPlan<M::Request>, explain: bool) -> RunOutcome<M> {
        machine::run(&self.setup, plan, RunOptions { explain, ..RunOptions::default() })
    }
}

fn inclusive(seeds: Range<u64>) -> RangeInclusive<u64> {
    assert!(!seeds.is_empty(), "a campaign needs a seed");
    seeds.start..=seeds.end - 1
}
