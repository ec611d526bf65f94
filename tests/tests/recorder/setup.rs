//! What the setup changes, and what it warns of.

use super::{CONFIG, column, name, payloads_until, record, subscribed};
use broker_core::codec::Packet;
use broker_core::codec::packet::Publish;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use tests::installed::report_skipped;
use tests::{Client, ConnectExt as _, Workdir, v3};

const SETUP: &str = "recorder lab/# r.db --config q.toml --setup-only";
const PASSWORDS: &str = "password_file = 'passwords'\n";

#[test]
fn rules_that_deny_topics_stay_in_force() {
    let rules = [("allow", "publish", "#"), ("deny", "subscribe", "lab/secret/#"), ("deny", "all", "#")];
    for is_replicated in [false, true] {
        let dir = Workdir::with_users(&[("sensor", "secret")]);
        let tables = rules.iter().filter(|_| !is_replicated).map(|(access, action, filter)| {
            format!("[[acl]]\naccess = '{access}'\naction = '{action}'\nfilter = '{filter}'\n")
        });
        let (_node, address) = dir.serve(&format!("{CONFIG}{PASSWORDS}{}", String::from_iter(tables)));
        for (access, action, filter) in rules.iter().filter(|_| is_replicated) {
            dir.succeed(&format!("acl add {access} {action} {filter} --config q.toml --yes"));
        }
        dir.run("recorder lab/secret/door r.db --config q.toml").assert_error(1, "denies lab/secret/#");
        assert!(!dir.succeed("users list --config q.toml").contains("recorder-"));
        assert!(dir.run(SETUP).assert_success().stderr.contains("withholds lab/secret/#"));
        assert!(!dir.succeed(SETUP).contains("added"));

        let mut sensor = Client::connect(address, v3("sensor").login(("sensor", "secret")));
        sensor.publish("lab/secret/door", "code");
        sensor.publish("lab/secret", "code");
        sensor.publish("lab/a", "end");
        let _recorder = record(&dir, "r.db");
        assert_eq!(payloads_until(&dir, "end"), ["end"]);
    }
}

#[test]
fn a_filter_that_matches_no_known_topic_gets_a_warning() {
    let (dir, _node, address) = subscribed();
    Client::connect(address, v3("sensor")).publish("lab/room/celsius", "21");
    for (filter, is_unknown) in
        [("Lab/#", true), ("lab/room", true), ("lab/+", true), ("+/+/celsius", false), ("lab/#", false)]
    {
        let warnings = dir.run(&SETUP.replace("lab/#", filter)).assert_success().stderr;
        assert_eq!(warnings.contains("matches no topic"), is_unknown, "{filter}: {warnings}");
    }
}

#[test]
fn a_new_setup_offers_the_queue_of_a_lost_recorder() {
    let old = Workdir::with_users(&[("sensor", "secret")]);
    let (_node, address) = old.serve(&format!("{CONFIG}{PASSWORDS}"));
    old.succeed(SETUP);
    Client::connect(address, v3("sensor").login(("sensor", "secret"))).publish("lab/a", "queued");
    let (new, id) = (Workdir::new(), name(&old));
    let config = format!("--config {}", old.path("q.toml").display());
    let offer = new.run(&format!("recorder lab/+ first.db {config} --setup-only")).assert_success().stderr;
    assert!(offer.contains("1 reading of lab/#") && offer.contains(&format!("--client-id {id}")), "{offer}");
    let unrelated = new.run(&format!("recorder shed/# shed.db {config} --setup-only")).assert_success();
    assert!(!unrelated.stderr.contains("adopt"), "{unrelated:?}");

    let _recorder = record(&new, &format!("lab/# r.db {config} --client-id {id}"));
    assert_eq!(payloads_until(&new, "queued"), ["queued"]);
    assert_eq!(column::<String>(&new, "SELECT reason FROM gaps"), [""; 0]);
    new.run(&format!("recorder lab/# third.db {config} --client-id {id}")).assert_error(1, "is connected");
}

#[test]
fn the_login_file_is_private_and_whole() {
    let dir = Workdir::with_users(&[("sensor", "secret")]);
    let (_node, address) = dir.serve(&format!("{CONFIG}{PASSWORDS}"));
    dir.succeed(SETUP);
    let (path, whole) = (dir.path("r.db.login"), dir.read("r.db.login"));
    for text in [format!("brokers = ['{address}']\n"), whole] {
        dir.write("r.db.login", text);
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("our file");
        dir.succeed(SETUP);
        assert_eq!(fs::metadata(&path).expect("it exists").mode() & 0o777, 0o600);
    }
    fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("our file");
    record(&dir, "r.db").await_output("every user can read the password");

    let whole = dir.read("r.db.login");
    for (end, _) in whole.trim_end().match_indices('\n') {
        dir.write("r.db.login", &whole[..=end]);
        dir.run("recorder r.db").assert_error(2, "is cut off");
    }
}

#[test]
fn the_listener_that_accepts_the_password_is_saved() {
    let dir = Workdir::with_users(&[("sensor", "secret")]);
    dir.succeed("certs certs localhost,127.0.0.1");
    let (certificates, passwords) = (tests::free_address(), tests::free_address());
    let _node = dir.serve(&format!(
        "{CONFIG}{PASSWORDS}[tls]\ncertificate = 'certs/localhost.crt'\nkey = 'certs/localhost.key'\n\
         [[listener]]\nlisten = ['{certificates}']\nprotocol = 'mqtts'\nauthentication = 'certificate'\n\
         client_ca = 'certs/ca.crt'\n[[listener]]\nlisten = ['{passwords}']\nprotocol = 'mqtts'\n"
    ));
    let setup = format!("{SETUP} --cafile certs/ca.crt");
    assert!(dir.succeed(&setup).contains(&format!("saved the login for mqtts://{passwords} in")));
    let second = dir.succeed(&setup);
    assert!(!second.contains("password") && !second.contains("saved"), "{second}");

    // A file of an older version has no last line, so it may have been cut off before its `ca`.
    dir.write("r.db.login", format!("brokers = ['mqtts://{passwords}']\n"));
    dir.start("recorder r.db").await_output("has no `ca`");
}

#[test]
fn a_setup_by_root_leaves_the_files_to_the_owner_of_the_directory() {
    const SERVICE: u32 = 65_534;
    if !rustix::process::geteuid().is_root() {
        return report_skipped("only root can give files to another user");
    }
    let dir = Workdir::new();
    let _node = dir.serve(CONFIG);
    dir.create_dir("state");
    chown(dir.path("state"), Some(SERVICE), Some(SERVICE)).expect("root may do that");
    dir.succeed(&SETUP.replace("r.db", "state/r.db"));
    for suffix in ["", "-wal", "-shm", "-lock", ".login"] {
        let metadata = fs::metadata(dir.path(&format!("state/r.db{suffix}"))).expect(suffix);
        assert_eq!((metadata.uid(), metadata.gid()), (SERVICE, SERVICE), "{suffix}");
    }
}

#[test]
fn qos0_is_queued_without_an_upgrade_and_an_old_upgrade_gets_a_warning() {
    let (dir, _node, address) = subscribed();
    assert!(!dir.succeed("topics upgrade-qos0 --config q.toml").contains("lab/#"));
    dir.succeed("topics upgrade-qos0 lab/+ --config q.toml");
    let warnings = dir.run(SETUP).assert_success().stderr;
    assert!(warnings.contains("`quorate topics upgrade-qos0 lab/+ --remove`"), "{warnings}");
    dir.succeed("topics upgrade-qos0 lab/+ --remove --config q.toml");

    let mut sensor = Client::connect(address, v3("sensor"));
    sensor.send(Packet::Publish(Publish::new("lab/a", "QoS 0")));
    sensor.publish("lab/a", "end");
    let _recorder = record(&dir, "r.db");
    assert_eq!(payloads_until(&dir, "end"), ["QoS 0", "end"]);
}
