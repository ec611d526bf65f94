//! Sensors publish mostly with QoS 0 to nodes that queue it and report arrival times. Recorders are absent
//! during a first round of faults, and drain their queues during a second. A third of the seeds have the
//! default options instead, and one recorder with a recording subscription, of which the others must notice nothing.

use super::backup::add_fault;
use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::internal::annotation::{ARRIVAL_PROPERTY, RECORDING_ID};
use sim::history::{QoS, Subscription};
use sim::scenario::{Action, FaultKind, OpWeights, PublishSpec, Scenario};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "recorded-readings",
    "a queued QoS 0 message is lost, repeated or overtaken, or its arrival time is wrong",
    make,
)
.reported_in("mosquitto#1511, mosquitto#1225");

const TOPICS: [&str; 3] = ["lab/a", "lab/b", "lab/c/1"];
const READINGS: OpWeights =
    OpWeights { publish_qos0: 8, publish_qos1: 1, publish_qos2: 1, retain: 1, ..NOTHING };
/// The recorders leave from this time on, when the first elections are long over.
const LEAVE_MS: u64 = 5_000;
const RETURN_MS: u64 = 13_000;
const SAFETY_MS: u64 = 18_000;

fn make(seed: u64) -> Scenario {
    // The cluster campaign uses only even seeds, which must not run a single node.
    let mut builder = match seed % 14 {
        7 => ScenarioBuilder::new(FAMILY.name, seed),
        _ => ScenarioBuilder::in_cluster(FAMILY.name, seed),
    };
    builder.fault(0, 0, FaultKind::AnnotateMessages { defaults: seed % 9 >= 6 });
    (0..2).for_each(|number| add_sensor(&mut builder, number));
    for name in ["recorder0", "recorder1", "recorder2"] {
        let (recorder, qos) = (builder.durable(name), builder.any_qos());
        builder.spec(recorder).receive_max = *builder.rng.pick(&[None, Some(2)]);
        builder.subscribe(50, recorder, "lab/#", qos);
        let (gone, back) = (LEAVE_MS + builder.ms(0, 1_000), RETURN_MS + builder.ms(0, 3_000));
        builder.away(recorder, gone, back);
    }
    // The displays prove which QoS 0 messages the broker has accepted. The second gets retained messages.
    for (name, at_ms) in [("display", 50), ("late-display", RETURN_MS)] {
        let (display, qos) = (builder.clean(name), builder.any_qos());
        builder.subscribe(at_ms, display, "lab/#", qos);
    }
    for from_ms in [LEAVE_MS + 3_000, RETURN_MS] {
        for _ in 0..builder.rng.below(3) {
            let at_ms = from_ms + builder.ms(0, 3_000);
            add_fault(&mut builder, at_ms);
        }
    }
    if !builder.scenario.annotates_messages() {
        add_recording_subscription(&mut builder);
    }
    builder.ends(SAFETY_MS)
}

/// Adds a recorder with a recording subscription, and a reading that expires during its absence.
fn add_recording_subscription(builder: &mut ScenarioBuilder) {
    let (recorder, gateway) = (builder.durable_v5("archive"), builder.durable_v5("gateway"));
    let filters = vec![Subscription::plain("lab/#", QoS::AtLeastOnce)];
    builder.at(50, recorder, Action::Subscribe { filters, subscription_id: Some(RECORDING_ID) });
    let (gone, back) = (LEAVE_MS + builder.ms(0, 1_000), RETURN_MS + builder.ms(0, 3_000));
    builder.away(recorder, gone, back);
    let expiring = PublishSpec { expiry_s: Some(2), ..PublishSpec::new(TOPICS[0], QoS::AtLeastOnce) };
    builder.publish_spec(gone + 500, gateway, expiring);
}

/// Adds a sensor with a will message, which also tries to forge an arrival time.
fn add_sensor(builder: &mut ScenarioBuilder, number: u8) {
    let name = format!("sensor{number}");
    let sensor = if number == 0 { builder.durable_v5(&name) } else { builder.clean(&name) };
    builder.work(sensor, (LEAVE_MS - 1_000, SAFETY_MS - 1_000), (5, 150), READINGS, &TOPICS);
    let (qos, gone) = (builder.any_qos(), builder.ms(LEAVE_MS, RETURN_MS));
    builder.will(sensor, &format!("lab/{name}"), qos, 0);
    builder.away(sensor, gone, gone + 300);
    if !builder.scenario.annotates_messages() {
        return;
    }
    let user_properties = vec![(ARRIVAL_PROPERTY.to_owned(), "1".to_owned())];
    let forged = PublishSpec { user_properties, ..PublishSpec::new(TOPICS[0], QoS::AtLeastOnce) };
    builder.publish_spec(gone - 100, sensor, forged);
}
