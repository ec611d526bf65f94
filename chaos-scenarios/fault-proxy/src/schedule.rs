//! Faults, and the TOML file that stores a schedule.
//!
//! A schedule is a sequence. Each fault waits for its packet only after the previous fault has begun, so
//! "cut before PUBCOMP, then refuse the CONNECT" keeps its meaning whatever the client's timing is.

use broker_core::codec::PacketType;
use quorate_common::{escape, text_file};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::time::Duration;

const FILE_BYTES_MAX: u64 = 64 << 10;
/// The duration of `outage` and `down-at-start`.
pub(crate) const OUTAGE: Duration = Duration::from_secs(12);

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Client,
    Broker,
}

impl Side {
    pub(crate) const BOTH: [Side; 2] = [Side::Client, Side::Broker];

    pub(crate) fn other(self) -> Side {
        if self == Side::Client { Side::Broker } else { Side::Client }
    }

    pub(crate) fn name(self) -> &'static str {
        if self == Side::Client { "client" } else { "broker" }
    }
}

/// A step of the protocol: a packet type and its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Step(pub(crate) Side, pub(crate) PacketType);

impl Step {
    pub(crate) const CONNECT: Step = Step(Side::Client, PacketType::Connect);
    pub(crate) const CONNACK: Step = Step(Side::Broker, PacketType::ConnAck);
    pub(crate) const DELIVERY: Step = Step(Side::Broker, PacketType::Publish);

    pub(crate) fn is_handshake(self) -> bool {
        matches!(self, Step::CONNECT | Step::CONNACK)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.name(), self.1.name())
    }
}

impl TryFrom<String> for Step {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut steps = Side::BOTH.into_iter().flat_map(|side| PacketType::ALL.map(|kind| Step(side, kind)));
        steps
            .find(|step| step.to_string().eq_ignore_ascii_case(&text))
            .ok_or("expected a sender and a packet type, such as \"client PUBREL\" or \"broker PUBACK\"")
    }
}

/// The effect of a fault. docs/guide/clients.md describes each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultKind {
    CutBefore,
    CutWithin,
    CutAfter,
    HalfOpen,
    Delay,
    Split,
    Merge,
    Refuse,
    Ignore,
    Redirect,
    LoseSession,
    ReceiveMaximum,
    KeepAlive,
    MaximumQos,
    MaximumPacketSize,
    RetainUnavailable,
    TopicAliasMaximum,
    Outage,
    Kill,
    UnexpectedPayload,
    DownAtStart,
}

impl FaultKind {
    /// The step of a kind that applies to only one step.
    pub(crate) fn fixed_step(self) -> Option<Step> {
        match self {
            FaultKind::Refuse | FaultKind::Ignore | FaultKind::Redirect | FaultKind::LoseSession => {
                Some(Step::CONNECT)
            }
            FaultKind::ReceiveMaximum | FaultKind::KeepAlive => Some(Step::CONNACK),
            FaultKind::MaximumQos | FaultKind::MaximumPacketSize => Some(Step::CONNACK),
            FaultKind::RetainUnavailable | FaultKind::TopicAliasMaximum => Some(Step::CONNACK),
            FaultKind::CutBefore | FaultKind::CutWithin | FaultKind::CutAfter | FaultKind::HalfOpen => None,
            FaultKind::Delay | FaultKind::Split | FaultKind::Merge | FaultKind::Outage | FaultKind::Kill => {
                None
            }
            FaultKind::UnexpectedPayload => Some(Step::DELIVERY),
            FaultKind::DownAtStart => Some(Step::CONNECT),
        }
    }

    pub(crate) fn breaks_connection(self) -> bool {
        matches!(
            self,
            FaultKind::CutBefore
                | FaultKind::CutWithin
                | FaultKind::CutAfter
                | FaultKind::HalfOpen
                | FaultKind::Outage
                | FaultKind::Kill
        )
    }

    /// Whether TCP connections are refused for the time of an [`OUTAGE`].
    pub(crate) fn stops_listening(self) -> bool {
        matches!(self, FaultKind::Outage | FaultKind::DownAtStart)
    }

    pub(crate) fn needs_version_5(self) -> bool {
        self.restricts_messages()
            || matches!(self, FaultKind::Redirect | FaultKind::ReceiveMaximum | FaultKind::KeepAlive)
    }

    /// Whether the fault announces a limit on the form of a PUBLISH.
    pub(crate) fn restricts_messages(self) -> bool {
        matches!(
            self,
            FaultKind::MaximumQos
                | FaultKind::MaximumPacketSize
                | FaultKind::RetainUnavailable
                | FaultKind::TopicAliasMaximum
        )
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A fault that begins at the `nth` packet of step `at` since the previous fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "FaultTable")]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) at: Step,
    pub(crate) nth: u16,
}

impl Fault {
    /// A fault at the next packet of step `at`.
    pub(crate) const fn new(kind: FaultKind, at: Step) -> Self {
        Fault { kind, at, nth: 1 }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == FaultKind::DownAtStart {
            return fmt::Display::fmt(&self.kind, f);
        }
        write!(f, "{} {}", self.kind, self.at)?;
        if self.nth > 1 { write!(f, " #{}", self.nth) } else { Ok(()) }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultTable {
    kind: FaultKind,
    at: Option<Step>,
    nth: Option<std::num::NonZeroU16>,
}

impl TryFrom<FaultTable> for Fault {
    type Error = String;

    fn try_from(FaultTable { kind, at, nth }: FaultTable) -> Result<Self, String> {
        let at = match (kind.fixed_step(), at) {
            (Some(_), Some(_)) => return Err(format!("`{kind}` has a fixed step; remove `at`")),
            (None, None) => return Err(format!("`{kind}` needs a step, such as `at = \"broker PUBACK\"`")),
            (Some(step), None) | (None, Some(step)) => step,
        };
        Ok(Fault { kind, at, nth: nth.map_or(1, u16::from) })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScheduleFile {
    #[serde(default)]
    fault: Vec<Fault>,
}

pub(crate) fn load(path: &Path) -> Result<Vec<Fault>, String> {
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text)).map_err(|error| format!("{}: {error}", path.display()))
}

pub(crate) fn parse(text: &str) -> Result<Vec<Fault>, String> {
    toml::from_str(text).map(|file: ScheduleFile| file.fault).map_err(|error| {
        // The message quotes the file.
        error.to_string().lines().map(escape::plain).collect::<Vec<_>>().join("\n")
    })
}

pub(crate) fn to_toml(schedule: &[Fault]) -> String {
    let mut text = "# A schedule for `chaos client --replay FILE`.\n".to_owned();
    for Fault { kind, at, nth } in schedule {
        text += &format!("\n[[fault]]\nkind = \"{kind}\"\n");
        if kind.fixed_step().is_none() {
            text += &format!("at = \"{at}\"\n");
        }
        if *nth > 1 {
            text += &format!("nth = {nth}\n");
        }
    }
    text
}
