//! The parameters of a run: workload, client counts, speed and duration.

use super::schedule::PublishSchedule;
use super::stamp::STAMP_BYTES;
use broker_core::codec::QoS;
use std::fmt;
use std::time::Duration;

/// Maximum number of publisher-subscriber pairs. Each pair needs memory to track lost messages.
const PAIRS_MAX: u64 = 1_000_000;

/// The traffic pattern of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Many publishers, and a few subscribers that each receive every message.
    FanIn,
    /// A few publishers, and many subscribers that each receive every message.
    FanOut,
    /// Each publisher has a subscriber of its own.
    Pairs,
    /// One shared subscription: each message goes to one of its members.
    Shared,
    /// Pairs whose subscribers disconnect, resume their sessions, and must receive the queued
    /// messages.
    Persistent,
    /// Clients that repeatedly connect and disconnect.
    Connect,
    /// Sensors that stay connected, and a logger with a durable session that receives every message.
    Logger,
    /// Like `Logger`, but a sensor connects and disconnects for each message.
    Wake,
    /// Like `Wake`, with a durable session, a will and a subscription for each sensor.
    WakeDurable,
    /// Clients that connect once, and stay connected.
    Idle,
}

impl Workload {
    pub const ALL: [Workload; 10] = [
        Workload::FanIn,
        Workload::FanOut,
        Workload::Pairs,
        Workload::Shared,
        Workload::Persistent,
        Workload::Connect,
        Workload::Logger,
        Workload::Wake,
        Workload::WakeDurable,
        Workload::Idle,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Workload::FanIn => "fan-in",
            Workload::FanOut => "fan-out",
            Workload::Pairs => "pairs",
            Workload::Shared => "shared",
            Workload::Persistent => "persistent",
            Workload::Connect => "connect",
            Workload::Logger => "logger",
            Workload::Wake => "wake",
            Workload::WakeDurable => "wake-durable",
            Workload::Idle => "idle",
        }
    }

    /// The default numbers of publishers and subscribers.
    fn default_clients(self) -> (u32, u32) {
        match self {
            Workload::FanIn | Workload::Logger | Workload::Wake | Workload::WakeDurable => (25, 1),
            Workload::FanOut => (1, 25),
            Workload::Pairs => (25, 25),
            Workload::Shared => (10, 5),
            Workload::Persistent => (10, 10),
            Workload::Connect | Workload::Idle => (25, 0),
        }
    }

    /// The number of deliveries per published message.
    pub fn copies(self, subscribers: u64) -> u64 {
        match self {
            Workload::FanIn
            | Workload::FanOut
            | Workload::Logger
            | Workload::Wake
            | Workload::WakeDurable => subscribers,
            Workload::Pairs
            | Workload::Shared
            | Workload::Persistent
            | Workload::Connect
            | Workload::Idle => 1,
        }
    }

    /// Whether the workload counts connections, and publishes nothing.
    pub(crate) fn only_connects(self) -> bool {
        matches!(self, Workload::Connect | Workload::Idle)
    }

    /// Whether each publisher has a subscriber of its own.
    pub fn is_paired(self) -> bool {
        matches!(self, Workload::Pairs | Workload::Persistent)
    }
}

/// How fast messages are published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishRate {
    /// Open loop: this many messages per second in total, regardless of the broker's speed.
    Rate(u32),
    /// Closed loop: as fast as the broker delivers, with this many messages in flight per
    /// publisher.
    Window(u32),
}

/// The load options from the command line, before defaults and validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadOptions {
    pub publishers: Option<u32>,
    pub subscribers: Option<u32>,
    pub qos: QoS,
    pub size: u32,
    pub speed: PublishRate,
    pub warm_up: Duration,
    pub time: Duration,
}

/// The validated parameters of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadPlan {
    pub workload: Workload,
    pub publishers: u32,
    pub subscribers: u32,
    /// Whether the subscribers have durable sessions.
    pub is_durable: bool,
    pub qos: QoS,
    /// The payload size, in bytes.
    pub size: usize,
    pub speed: PublishRate,
    /// The duration of the warm-up, which is not measured.
    pub warm_up: Duration,
    /// The duration of the measurement, after the warm-up.
    pub time: Duration,
}

/// The reason why the load options are invalid for a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error(
        "workload `{}` has no subscribers; omit --subscribers, and set the number of concurrent clients with \
         --publishers",
        .0.name()
    )]
    UnusedSubscribers(Workload),
    #[error("workload `{}` has one subscriber per publisher; omit --publishers or --subscribers", .0.name())]
    UnequalPairs(Workload),
    #[error(
        "workload `persistent` needs --qos 1 or 2, because brokers do not queue QoS 0 messages for offline \
         clients"
    )]
    PersistentWithQos0,
    #[error(
        "cannot track message loss for {publishers} publishers and {subscribers} subscribers; reduce their \
         product to {PAIRS_MAX} at most"
    )]
    TooManyPairs { publishers: u32, subscribers: u32 },
}

impl LoadPlan {
    /// Builds the plan for `workload` from the command-line options.
    ///
    /// # Errors
    /// If the options conflict or exceed a limit.
    pub fn new(workload: Workload, options: &LoadOptions) -> Result<Self, PlanError> {
        let (publishers, subscribers) = match (workload, options.publishers, options.subscribers) {
            (_, _, Some(_)) if workload.only_connects() => {
                return Err(PlanError::UnusedSubscribers(workload));
            }
            (_, Some(publishers), Some(subscribers)) if workload.is_paired() && publishers != subscribers => {
                return Err(PlanError::UnequalPairs(workload));
            }
            (_, publishers, subscribers) if workload.is_paired() => {
                let pairs = publishers.or(subscribers).unwrap_or(workload.default_clients().0);
                (pairs, pairs)
            }
            (_, publishers, subscribers) => {
                let defaults = workload.default_clients();
                (publishers.unwrap_or(defaults.0), subscribers.unwrap_or(defaults.1))
            }
        };
        if workload == Workload::Persistent && options.qos == QoS::AtMostOnce {
            return Err(PlanError::PersistentWithQos0);
        }
        let plan = LoadPlan {
            workload,
            publishers,
            subscribers,
            is_durable: matches!(
                workload,
                Workload::Persistent | Workload::Logger | Workload::Wake | Workload::WakeDurable
            ),
            qos: options.qos,
            size: usize::try_from(options.size).unwrap_or(usize::MAX).max(STAMP_BYTES),
            speed: options.speed,
            // Idle clients connect only once, so a warm-up would omit some of them.
            warm_up: if workload == Workload::Idle { Duration::ZERO } else { options.warm_up },
            time: options.time,
        };
        if plan.streams() > PAIRS_MAX {
            return Err(PlanError::TooManyPairs { publishers, subscribers });
        }
        Ok(plan)
    }

    /// How many clients are connected at the same time.
    pub(crate) fn clients(&self) -> u32 {
        self.publishers + self.subscribers
    }

    /// The number of deliveries per published message.
    pub(crate) fn copies(&self) -> u64 {
        self.workload.copies(self.subscribers.into())
    }

    /// The number of publisher-subscriber pairs. A shared subscription counts as one subscriber.
    pub(crate) fn streams(&self) -> u64 {
        match self.workload {
            Workload::Connect | Workload::Idle => 0,
            _ => u64::from(self.publishers) * self.copies(),
        }
    }

    /// The send schedule for a fixed rate. `None` in a closed loop, where the broker sets the pace.
    pub(crate) fn schedule(&self) -> Option<PublishSchedule> {
        match self.speed {
            PublishRate::Rate(rate) => Some(PublishSchedule { rate, publishers: self.publishers }),
            PublishRate::Window(_) => None,
        }
    }
}

impl fmt::Display for LoadPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LoadPlan { workload, publishers, subscribers, qos, size, speed, time, .. } = self;
        if workload.only_connects() {
            write!(f, "{}: {publishers} concurrent clients", workload.name())?;
        } else {
            write!(
                f,
                "{}: publishers {publishers}, subscribers {subscribers}, QoS {}, {size} bytes",
                workload.name(),
                *qos as u8
            )?;
        }
        match speed {
            PublishRate::Rate(rate) => write!(f, ", {rate} per second")?,
            PublishRate::Window(_) if workload.only_connects() => f.write_str(", closed loop")?,
            PublishRate::Window(window) => write!(f, ", {window} in flight per publisher")?,
        }
        write!(f, ", {} s", time.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::{LoadOptions, LoadPlan, PublishRate, QoS, Workload};
    use std::time::Duration;

    fn options(publishers: Option<u32>, subscribers: Option<u32>) -> LoadOptions {
        LoadOptions {
            publishers,
            subscribers,
            qos: QoS::AtLeastOnce,
            size: 64,
            speed: PublishRate::Window(16),
            warm_up: Duration::ZERO,
            time: Duration::from_secs(1),
        }
    }

    fn counts(workload: Workload, publishers: Option<u32>, subscribers: Option<u32>) -> (u32, u32) {
        let plan = LoadPlan::new(workload, &options(publishers, subscribers)).expect("the options are valid");
        (plan.publishers, plan.subscribers)
    }

    #[test]
    fn omitted_client_counts_have_defaults() {
        assert_eq!(counts(Workload::FanIn, None, None), (25, 1));
        assert_eq!(counts(Workload::FanOut, None, Some(100)), (1, 100));
        assert_eq!(counts(Workload::Pairs, Some(3), None), (3, 3));
        assert_eq!(counts(Workload::Persistent, None, Some(4)), (4, 4));
        assert_eq!(counts(Workload::Connect, Some(7), None), (7, 0));
    }

    #[test]
    fn invalid_options_are_rejected_with_a_remedy() {
        let refused = |workload, publishers, subscribers| {
            LoadPlan::new(workload, &options(publishers, subscribers))
                .expect_err("the options are invalid")
                .to_string()
        };
        assert!(refused(Workload::Pairs, Some(1), Some(2)).contains("omit --publishers"));
        assert!(refused(Workload::Connect, None, Some(2)).contains("omit --subscribers"));
        assert!(refused(Workload::FanIn, Some(10_000), Some(101)).contains("1000000 at most"));
        let volatile = LoadOptions { qos: QoS::AtMostOnce, ..options(None, None) };
        let error = LoadPlan::new(Workload::Persistent, &volatile).expect_err("QoS 0 is invalid");
        assert!(error.to_string().contains("--qos 1 or 2"));
    }
}
