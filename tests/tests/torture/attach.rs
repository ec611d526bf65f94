//! `chaos torture` on brokers that are already running. `ci/hosts` tests a cluster with kills and partitions.

use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use tests::installed::are_installed;
use tests::{FinishedProcess, Process, Workdir, chaos_binary, eventually, free_address, succeed};

const PASSWORD: &str = "correct-horse";
/// Uses every kind of state that a broker keeps, and subscribes to everything.
const SCENARIO: &str = r##"
duration = "1s"
fault = [{ kind = "reset", client = "sensor" }]

[[client]]
name = "sensor"
count = 2
publish = "plant/{n}"
weights = { publish_qos1 = 2, retain = 1 }
will = { topic = "lost/{n}", retain = true, delay = "1min" }

[[client]]
name = "logger"
version = "3.1.1"
subscribe = "#"

[[client]]
name = "worker"
subscribe = "$share/workers/plant/+"
"##;
const ONE_SEED: &str = "--scenario scenario.toml --seeds 1 --yes";

/// A mosquitto whose user `alice` may use the topics below `alice`.
struct MosquittoProcess {
    dir: Workdir,
    process: Process,
    port: u16,
}

impl MosquittoProcess {
    fn start() -> Option<Self> {
        are_installed(&["mosquitto", "mosquitto_passwd", "mosquitto_pub", "mosquitto_sub"]).then_some(())?;
        let (dir, address) = (Workdir::new(), free_address());
        succeed(&mut dir.program("mosquitto_passwd", &format!("-b -c passwords alice {PASSWORD}")));
        dir.write("acl", "user alice\ntopic alice/#\n");
        dir.write("scenario.toml", SCENARIO);
        let port = address.port();
        let config =
            format!("listener {port} 127.0.0.1\npassword_file passwords\nacl_file acl\npersistence true");
        let mosquitto = MosquittoProcess { process: dir.start_mosquitto(&config, address), dir, port };
        mosquitto.write_recipe("");
        Some(mosquitto)
    }

    /// `PID` in `commands` stands for the broker's process id.
    fn write_recipe(&self, commands: &str) {
        let (port, commands) = (self.port, commands.replace("PID", &self.process.pid().to_string()));
        let recipe = format!(
            "name = 'lab'\nhosts = ['localhost']\naddress = '{{host}}:{port}'\nuser = 'alice'\n\
             password_file = '/dev/env/PASSWORD'\ntopic_prefix = 'alice/test'\n{commands}"
        );
        self.dir.write("recipe.toml", recipe);
    }

    /// Replaces the scenario's client fault.
    fn write_fault(&self, duration: &str, fault: &str) {
        let clients = &SCENARIO[SCENARIO.find("[[client]]").expect("there are clients")..];
        self.dir.write("scenario.toml", format!("duration = '{duration}'\nfault = [{fault}]\n{clients}"));
    }

    fn client(&self, program: &str, line: &str) -> String {
        let login = format!("-h 127.0.0.1 -p {} -u alice -P {PASSWORD} -q 1 {line}", self.port);
        succeed(&mut self.dir.program(program, &login)).stdout
    }

    /// Stops the broker, and asserts that the state that it saves has no trace of the test.
    fn assert_clean(self) {
        self.process.stop();
        let saved = std::fs::read(self.dir.path("mosquitto.db")).expect("mosquitto saves its state");
        let saved = String::from_utf8_lossy(&saved);
        assert!(!saved.contains("chaos") && !saved.contains("alice/test"), "{saved:?}");
    }
}

fn command(dir: &Workdir, options: &str) -> Command {
    let mut command = dir.program(chaos_binary(), &format!("torture recipe.toml {options}"));
    command.env("PASSWORD", PASSWORD);
    command
}

fn torture(dir: &Workdir, options: &str) -> FinishedProcess {
    let finished = Process::start(&mut command(dir, options)).with_timeout(Duration::from_secs(180)).finish();
    assert!(!finished.lines.concat().contains(PASSWORD), "{finished:?}");
    finished
}

#[track_caller]
fn assert_error(finished: &FinishedProcess, expected: &str) {
    finished.assert_failure(2, expected);
    assert_eq!(finished.stdout, "", "there is no report");
}

#[test]
fn mosquitto_passes_twice_and_keeps_only_the_state_of_its_other_clients() {
    let Some(broker) = MosquittoProcess::start() else { return };
    broker.client("mosquitto_sub", "-i logger -c -t alice/queue -E");
    broker.client("mosquitto_pub", "-t alice/queue -m queued");
    broker.client("mosquitto_pub", "-t alice/test-rig -r -m retained");
    broker.write_recipe("about = \"\\u001b[2J\"");
    broker.dir.replace("recipe.toml", "alice/test", "alice/");
    for _ in 0..2 {
        let report = torture(&broker.dir, &format!("{ONE_SEED} --histories .")).assert_success().stdout;
        assert!(report.contains("1 runs with 2 reset;") && report.contains("No invariant"), "{report}");
        assert!(report.contains("\\u{1b}[2J"), "{report}");
        let history = broker.dir.read("scenario-0.txt");
        assert!(history.contains("/plant/1") && !history.contains("test-rig"), "{history}");
    }
    assert_eq!(broker.client("mosquitto_sub", "-i logger -c -t alice/queue -C 1"), "queued\n");
    assert_eq!(broker.client("mosquitto_sub", "-t alice/test-rig -C 1"), "retained\n");
    broker.client("mosquitto_pub", "-t alice/test-rig -r -n");
    broker.assert_clean();
}

#[test]
fn an_experiment_needs_a_confirmation_cleans_up_and_stops_at_the_first_error() {
    let Some(broker) = MosquittoProcess::start() else { return };
    let compare = |options: &str| {
        let line = format!("compare scenario.toml --on recipe.toml --csv runs.csv {options}");
        let mut command = broker.dir.program(chaos_binary(), &line);
        Process::start(command.env("PASSWORD", PASSWORD)).with_timeout(Duration::from_secs(180)).finish()
    };
    broker.write_fault("4s", "{ kind = 'pause', at = '1s', for = '1s' }");
    broker.write_recipe("pause = 'echo >>paused; kill -STOP PID'\nresume = 'kill -CONT PID'");
    assert_error(&compare("--seeds 1"), "the plan needs a confirmation");
    compare("--seeds 1 --yes").assert_success();
    assert!(broker.dir.read("runs.csv").contains(",real,"));
    broker.write_recipe("pause = 'echo >>paused; echo denied; exit 7'\nresume = 'true'");
    let failed = compare("--seeds 3 --yes");
    failed.assert_failure(2, "| denied");
    assert_eq!(broker.dir.read("paused"), "\n\n");
    broker.assert_clean();
}

#[test]
fn arrival_times_are_no_alteration() {
    let (dir, address) = (Workdir::new(), free_address());
    dir.write("q.toml", format!("listen = ['{address}']\n[messages]\narrival_property = true"));
    let mut node = dir.start("serve --config q.toml");
    node.address();
    dir.write("recipe.toml", format!("name = 'a'\nhosts = ['127.0.0.1']\naddress = '{address}'"));
    dir.write("scenario.toml", SCENARIO);
    torture(&dir, ONE_SEED).assert_success();
}

#[test]
fn nothing_is_injected_without_a_confirmation_a_login_or_the_topics() {
    let Some(broker) = MosquittoProcess::start() else { return };
    let commands = "kill = 'touch killed {node}'\nstart = 'true'";
    for (old, new, options, expected) in [
        ("lab", "lab", "", "the plan needs a confirmation; run this in a terminal, or add --yes"),
        ("lab", "lab", "", "  inject       touch killed {node}"),
        ("lab", "lab", "--yes --jobs 2", "one run at a time"),
        ("'alice'", "'bob'", "--yes", "the login was refused: not authorized; check `user`"),
        ("alice/test", "bob", "--yes", "/probe was refused: not authorized; set `topic_prefix`"),
    ] {
        broker.write_recipe(commands);
        broker.dir.replace("recipe.toml", old, new);
        assert_error(&torture(&broker.dir, options), expected);
    }
    assert!(!broker.dir.path("killed").exists());
    broker.assert_clean();
}

#[test]
fn a_signal_heals_and_cleans_up_and_further_signals_do_not_end_the_healing_command() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP, Signal::TSTP] {
        let Some(broker) = MosquittoProcess::start() else { return };
        broker.write_recipe(
            "pause = 'kill -STOP PID; touch paused'\ntimeout_s = 120\n\
             resume = 'echo >>healing; until [ -e go ]; do sleep 0.05; done; kill -CONT PID'",
        );
        broker.write_fault("5min", "{ kind = 'pause', at = '500ms', for = '5min' }");
        let mut chaos = Process::start(command(&broker.dir, ONE_SEED).process_group(0));
        let group = Pid::from_raw(chaos.pid().cast_signed()).expect("the process id is not 0");
        eventually(|| broker.dir.path("paused").exists());
        assert_error(
            &torture(&broker.dir, ONE_SEED),
            "another `chaos torture` or `chaos compare` is using recipe.toml",
        );
        for file in ["paused", "healing"] {
            eventually(|| broker.dir.path(file).exists());
            // A terminal signals the whole process group.
            kill_process_group(group, signal).expect("chaos is running");
            chaos.expect_log("chaos: stopping");
        }
        broker.dir.write("go", "");
        assert_error(&chaos.finish(), "interrupted; the cluster is healed");
        assert_eq!(broker.dir.read("healing"), "\n");
        broker.assert_clean();
    }
}

#[test]
fn a_command_that_fails_or_has_no_effect_ends_the_test_without_a_report() {
    let check = |kind: &str, commands: &str, expected: &[&str]| {
        let Some(broker) = MosquittoProcess::start() else { return };
        broker.write_recipe(commands);
        broker.write_fault("5min", &format!("{{ kind = '{kind}', at = '300ms', for = '10ms' }}"));
        let finished = torture(&broker.dir, ONE_SEED);
        expected.iter().for_each(|expected| assert_error(&finished, expected));
        assert!(broker.dir.path("healed").exists(), "{finished:?}");
        if !finished.stderr.contains("NOT HEALED") {
            broker.assert_clean();
        }
    };
    std::thread::scope(|scope| {
        for (kind, commands, expected) in [
            ("kill", "kill = 'true'\nstart = 'touch healed'", &["`true` succeeded, but had no effect"][..]),
            ("pause", "pause = 'echo denied; exit 7'\nresume = 'touch healed; false'", &["7)\n  | denied"]),
            ("kill", "kill = 'sleep 600'\nstart = 'touch healed'\ntimeout_s = 5", &["did not finish within"]),
            (
                "kill",
                "kill = 'kill -KILL PID'\nstart = 'touch healed; exit {node}'",
                &[
                    "THE CLUSTER IS NOT HEALED",
                    ":\n  touch healed; exit 1\n",
                    "below alice/test/",
                    "start with chaos",
                ],
            ),
        ] {
            scope.spawn(move || check(kind, commands, expected));
        }
    });
}

#[test]
fn a_broker_that_loses_its_state_fails_unless_the_recipe_excludes_persistence() {
    let check = |without: &str, status: i32| {
        let Some(broker) = MosquittoProcess::start() else { return };
        // The kill waits until the client has a session. The restarted broker is not a child of this test, so
        // `timeout` bounds its life.
        broker.write_recipe(&format!(
            "kill = 'mosquitto_sub -h 127.0.0.1 -p {} -u alice -P $PASSWORD -t alice/+/+/+/t -C 1; \
             kill -KILL PID'\nstart = 'timeout 200 mosquitto -c mosquitto.conf & echo $! >pid'\n\
             without = [{without}]",
            broker.port
        ));
        let scenario = "duration = '4s'\nfault = [{ kind = 'kill', at = '0s', for = '100ms' }]\n\
                        client = [{ name = 'a', publish = 't', weights = { retain = 1 } }]";
        broker.dir.write("scenario.toml", scenario);
        let finished = torture(&broker.dir, ONE_SEED);
        tests::send_signal(broker.dir.read("pid").trim().parse().expect("a process id"), Signal::TERM);
        assert!(finished.status.code() == Some(status) && finished.stdout.contains("1 kill"), "{finished:?}");
        assert!(finished.stdout.contains("longest outage  lost messages\nkill, node 1 "), "{finished:?}");
        assert_eq!(
            finished.stdout.contains("| 19 SessionResumed | 1 of 1 | 0 |"),
            status == 1,
            "{finished:?}"
        );
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("", 1));
        scope.spawn(|| check("'persistence'", 0));
    });
}

#[test]
fn the_preflight_verifies_the_server_and_presents_a_client_certificate() {
    let (dir, address) = (Workdir::new(), free_address());
    dir.succeed("certs certs broker,127.0.0.1 tester");
    dir.succeed("certs other broker");
    let tls = "certificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\nclient_ca = 'certs/ca.crt'";
    dir.write("q.toml", format!("listen = []\n[tls]\nlisten = ['{address}']\n{tls}"));
    let mut node = dir.start("serve --config q.toml");
    node.address_of("mqtts");
    let identity = "certificate = 'certs/tester.crt'\nkey = 'certs/tester.key'";
    for (keys, expected) in [
        (format!("ca = 'certs/ca.crt'\n{identity}"), "with TLS, anonymous"),
        (format!("ca = 'other/ca.crt'\n{identity}"), "check `ca`"),
        ("ca = 'certs/ca.crt'".to_owned(), "node 1 (127.0.0.1:"),
    ] {
        dir.write("recipe.toml", format!("name = 'a'\nhosts = ['127.0.0.1']\naddress = '{address}'\n{keys}"));
        assert_error(&torture(&dir, "--seeds 1"), expected);
    }
    // `chaos record` dials in the same way.
    let identity = "--certificate certs/tester.crt --key certs/tester.key";
    for (options, expected) in [(identity, "no message was published"), ("", "--certificate")] {
        let line = format!("record {address} --seconds 1 --cafile certs/ca.crt {options}");
        assert_error(&tests::run(&mut dir.program(chaos_binary(), &line)), expected);
    }
}

#[test]
fn wrong_recipes_and_unsafe_scenarios_are_refused_before_any_connection() {
    let (dir, address) = (Workdir::new(), free_address());
    let head = format!("name = 'a'\naddress = '{{host}}:{}'\n", address.port());
    let (one, two) = ("hosts = ['127.0.0.1']\n", "hosts = ['127.0.0.1', '127.0.0.2']\n");
    for (hosts, rest, expected) in [
        ("hosts = []\n", "", "1 to 9 hosts"),
        ("hosts = ['a; reboot']\n", "", "is not a host name"),
        ("hosts = ['127.0.0.1', '127.0.0.1']\n", "", "two nodes have the address"),
        ("", "user = 'alice'", "missing field `hosts`"),
        (one, "password = 'correct-horse'", "line 4: a recipe holds no password"),
        (one, "password = correct-horse", "line 4: "),
        (one, "user = 'a'\npassword_file = '/dev/env/UNSET_PASSWORD'", "UNSET_PASSWORD is not set"),
        (one, "topic_prefix = ''", "`topic_prefix` must be"),
        (one, "topic_prefix = 'a/#'", "`topic_prefix` must be"),
        (one, "topic_prefix = '$share/a'", "`topic_prefix` must be"),
        (one, "kill = 'true'", "set both or neither"),
        (one, "pause = 'echo {dir}'\nresume = 'true'", "has no {dir}"),
        (one, "timeout_s = 0", "between 1 and 600"),
        (one, "ca = 'absent.crt'", "absent.crt"),
        (two, "block = 'echo {peer}'\nunblock = 'echo {peer}'", "needs `check_link`"),
        (two, "block = '{host} {peer}'\nunblock = '{host}'\ncheck_link = '{host} {peer}'", "the other end"),
        (two, "kill = 'echo {host}'\nstart = 'true'", "`start` must name its node"),
        (one, "kill = 'echo ${host}'\nstart = 'true'", "write {host} without `$`"),
        (one, "ca = \"\\u001b[2J\"", "\\u{1b}[2J"),
    ] {
        dir.write("recipe.toml", format!("{head}{hosts}{rest}"));
        assert_error(&torture(&dir, "--yes"), expected);
    }
    dir.write("recipe.toml", format!("{head}{one}"));
    for (scenario, expected) in [
        ("client = [{ name = 'a', weights = { violate_protocol = 1 } }]", "outside the prefix"),
        ("client = [{ name = 'a', client_id = '' }]", "cannot be cleaned up"),
        ("client = [{ name = 'a', publish = 't', subscribe = ['t', '#'] }]", "overlap"),
        ("fault = [{ kind = 'kill' }]", "cannot inject `kill`; add `kill` and `start`"),
        ("nodes = 2", "set `nodes = 1`"),
    ] {
        dir.write("scenario.toml", scenario);
        assert_error(&torture(&dir, ONE_SEED), expected);
    }
}

#[test]
fn a_recipe_with_commands_gets_no_false_report_from_the_sessions_of_earlier_runs() {
    let dir = Workdir::new();
    let (_node, address) = dir.serve("");
    dir.write("recipe.toml", format!("name = 'a'\naddress = '{address}'\nstart = 'true'\nkill = 'true'"));
    dir.write("scenario.toml", SCENARIO);
    torture(&dir, "--scenario scenario.toml --seeds 1 --jobs 1").assert_success();
}
