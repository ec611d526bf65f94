//! Named timers.

use super::{failure, log, observe};
use sans_io_sim::fault::Fault;
use sans_io_sim::{Campaign, Duration, Input, Instant, Io, Machine, Node, ProcessError};

/// The code that runs at each start (with the name "open"), and for each timer.
type TimerScript = fn(&str, &mut Io<'_, ScriptedNode>);

/// Logs each timer with its time in whole milliseconds, and then runs the script.
struct ScriptedNode;

impl Machine for ScriptedNode {
    type Message = ();
    type Request = ();
    type Answer = ();

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        (*io.config::<TimerScript>())("open", io);
        Ok(ScriptedNode)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, ()) => io.answer(id, ()),
            Input::Wake => self.timer_expired("wake", io)?,
            _ => {}
        }
        Ok(())
    }

    fn timer_expired(&mut self, name: &str, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        io.log(format!("{name} {}", io.now().as_millis()));
        (*io.config::<TimerScript>())(name, io);
        Ok(())
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn campaign(script: TimerScript) -> Campaign<ScriptedNode> {
    Campaign::new(|_| ()).nodes(1).clients(1, 1).fault_classes(&[]).config(script).last((), ms(200))
}

fn expirations(campaign: Campaign<ScriptedNode>) -> Vec<String> {
    observe(campaign, 1, log).remove(0)
}

#[test]
fn timers_are_independent_and_expire_once_in_order() {
    let log = expirations(campaign(|name, io| {
        if name == "open" {
            io.set_timer("late", ms(30));
            io.set_timer("b", ms(10));
            io.set_timer_at("a", Instant::from_millis(10));
            io.wake_in(ms(20));
            io.set_timer("moved", ms(5));
            io.set_timer("moved", ms(40));
            io.set_timer("cancelled", ms(1));
            io.cancel_timer("cancelled");
            io.cancel_timer("unknown");
        }
    }));
    assert_eq!(log, ["a 10", "b 10", "wake 20", "late 30", "moved 40"]);
}

#[test]
fn an_expired_timer_can_be_cancelled_or_moved_until_it_is_handled() {
    let log = expirations(campaign(|name, io| match name {
        "open" => ["a", "b", "c", "d"].into_iter().for_each(|name| io.set_timer(name, ms(10))),
        "a" => {
            io.cancel_timer("b");
            io.set_timer("c", ms(10));
        }
        _ => {}
    }));
    assert_eq!(log, ["a 10", "d 10", "c 20"]);
}

#[test]
fn timers_wait_for_a_pause_and_end_with_the_process() {
    let two_timers = || {
        campaign(|name, io| {
            if name == "open" {
                io.set_timer("z", ms(10));
                io.set_timer("a", ms(20));
            }
        })
    };
    let with = |fault| expirations(two_timers().inject(Instant::from_millis(5), ms(45), fault));
    assert_eq!(with(Fault::Pause(Node(0))), ["z 50", "a 50"]);
    assert_eq!(with(Fault::Kill(Node(0))), ["z 10", "a 20"]);
}

#[test]
fn a_report_names_the_timer() {
    let campaign = campaign(|name, io| {
        assert_ne!(name, "election");
        io.set_timer("election", ms(10));
    });
    let failure = failure(&campaign, 1);
    let steps = failure.transitions();
    assert!(steps.iter().any(|step| step.event == "the timer \"election\" of node 0 expires"), "{steps:?}");
}
