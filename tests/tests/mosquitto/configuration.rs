//! The conversion of `mosquitto.conf`: its result, its report and its refusals.

use super::connect;
use super::installation::{HASH, MosquittoInstallation, assert_has};
use broker_core::codec::Version::V5;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use tests::{free_address, qos1};

#[test]
fn other_commands_name_a_mosquitto_configuration() {
    let install = MosquittoInstallation::new("# lab\nLISTENER\nallow_anonymous true\n");
    for (command, status) in [
        ("check FILE", 2),
        ("serve --config FILE", 2),
        ("-c FILE", 2),
        ("FILE", 2),
        ("serve -v -c FILE", 2),
        ("serve FILE", 2),
        ("members --config FILE", 2),
        ("users list --config FILE", 2),
        ("import-acl FILE", 1),
        ("passwd --delete FILE alice", 1),
        ("backup --verify FILE", 1),
    ] {
        let finished = install.run(&command.replace("FILE", "mosquitto.conf"));
        assert_has(finished.error(status), &["mosquitto.conf: this is a mosquitto", "import-mosquitto"]);
    }
}

#[test]
fn unsafe_and_invalid_lines_fail_with_their_place() {
    for (conf, expected) in [
        ("LISTENER;auth_plugin a.so", "2: auth_plugin: Quorate cannot run plugins"),
        ("plugin_opt_file a", "1: plugin_opt_file: it is a plugin's option"),
        ("LISTENER;plugin_use a", "2: plugin_use: no earlier `plugin_load`"),
        ("plugin_load a mosquitto_acl_file.so;plugin_use a", "2: plugin_use: it protects no listener"),
        ("plugin mosquitto_acl_file.so", "1: plugin: the plugin has no file"),
        ("password_file a;plugin mosquitto_password_file.so;plugin_opt_password_file b", "3: plugin_opt_"),
        ("plugin mosquitto_dynamic_security.so;plugin_opt_config_file a;acl_file b", "3: acl_file: the same"),
        ("clientid_prefixes a", "1: clientid_prefixes: mosquitto refuses a client that sends no"),
        ("LISTENER;psk_hint lab", "2: psk_hint: "),
        ("LISTENER;mount_point a/", "2: mount_point: "),
        ("LISTENER;bind_interface eth1", "2: bind_interface: "),
        ("LISTENER;certfile a;use_subject_as_username true", "3: use_subject_as_username: "),
        ("LISTENER;certfile a;use_identity_as_username true", "3: use_identity_as_username: "),
        ("LISTENER", "1: listener: mosquitto 2 refuses every client"),
        ("listener 0 /run/mqtt", "1: listener: Quorate has no Unix sockets"),
        ("listener $PORT", "1: listener: \"$PORT\" is not a port"),
        ("require_certificate true;LISTENER", "1: require_certificate: it protects no listener"),
        ("EACH;acl_file acl;LISTENER;password_file a", "2: acl_file: it protects no listener"),
        ("EACH;listener 1;password_file a;listener 2;password_file b", "5: password_file: another listener"),
        ("EACH;listener 1;password_file a;acl_file acl;listener 2;password_file a", "4: acl_file: another"),
        ("password_file a;EACH", "2: per_listener_settings: "),
        ("password_file a;password_file b", "2: password_file: an earlier line"),
        (
            "password_file a;listener 1;use_username_as_clientid true;listener 2",
            "3: use_username_as_clientid",
        ),
        ("password_file a;listener 1;listener 1", "3: listener: "),
        ("password_file b;acl_file acl", "2: acl_file: Quorate would refuse the user"),
        ("acl_file acl", "1: acl_file: on a listener without a `password_file`"),
        ("acl_file missing", "1: acl_file: cannot find"),
        ("acl_file mosquitto.conf", "1: acl_file: mosquitto.conf:1: "),
        ("acl_flie acl", "1: the line that begins with \"acl_flie\""),
        ("include_dir missing", "1: include_dir: cannot find"),
        ("allow_anonymous = false", "1: allow_anonymous: \"=\" is not"),
        ("certfile a", "1: certfile: TLS needs both"),
        ("certfile a;keyfile a", "1: certfile: \"a\" has no valid certificate"),
        ("topic #", "1: topic: it is a bridge option"),
        ("connection c;topic #", "1: connection: the bridge has no `address`"),
        ("connection c;address localhost;topic # up", "3: topic: \"up\" is not"),
        ("connection c;address localhost;topic # in 1 a", "3: topic: \"a#\" is not"),
    ] {
        let install = MosquittoInstallation::new(
            &conf.replace(';', "\n").replace("EACH", "per_listener_settings true"),
        );
        install.write("a", format!("alice:{HASH}"));
        install.write("b", format!("bob+1:{HASH}"));
        install.write("acl", "pattern %u");
        assert_has(&install.refusal(), &[&format!("mosquitto.conf:{expected}")]);
    }
}

#[test]
fn a_copied_installation_is_converted_privately_and_only_once() {
    let install = MosquittoInstallation::new("");
    let conf = b"# B\xfcro\r\nlistener 1883 0.0.0.0 # all\r\nmax_connections 50\r\nlog_dest stdout\r\n\
                 password_file C:\\broker\\passwd\r\ninclude_dir /etc/mosquitto/conf.d\r\n";
    install.write("config/mosquitto.conf", conf);
    install.write("config/passwd", format!("alice:{HASH}"));
    install.write("config/conf.d/README", "not a configuration");
    install.write(
        "config/conf.d/a.conf",
        "max_queued_messages 1\nmax_packet_size 99000000\nclientid_prefixes lab-",
    );
    install.write(
        "config/conf.d/B.conf",
        "max_queued_messages 500\npersistent_client_expiration 2w\nacl_file /x/rules",
    );
    install.write("elsewhere/rules", "user alice\ntopic \"a\"\\\n");
    let command = "import-mosquitto config/mosquitto.conf --map /x=elsewhere";
    let report = install.succeed(command);
    assert_has(
        &report,
        &["read elsewhere/rules for /x/rules", "config/mosquitto.conf:4: log_dest: Quorate logs"],
    );
    assert!(report.starts_with(&install.read("imported/report.txt")));
    let config = install.read("imported/quorate.toml");
    assert_has(
        &config,
        &[
            "listen = [\"0.0.0.0:1883\"]\nprotocol = \"mqtt\"\nauthentication = \"password\"",
            "connections_max = 50",
            "client_id_prefixes = [\"lab-\"]",
            "queue_messages_max = 500",
            "packet_bytes_max = 99000000",
            "session_expiry_max_s = 1209600",
            "filter = '\"a\"\\'",
        ],
    );
    for entry in fs::read_dir(install.path("imported")).expect("written") {
        let entry = entry.expect("the file is readable");
        assert_eq!(
            entry.metadata().expect("the file is readable").permissions().mode() & 0o077,
            0,
            "{entry:?}"
        );
    }
    install.write("elsewhere/rules", "");
    assert_has(install.run(command).error(1), &["never overwrites"]);
    assert_eq!(install.read("imported/quorate.toml"), config);
}

#[test]
fn an_ambiguous_path_is_not_guessed() {
    let host = MosquittoInstallation::new("");
    let copy = MosquittoInstallation::new(&format!("acl_file {}", host.path("acl").display()));
    host.write("acl", "topic #");
    copy.write("acl", "topic a");
    assert_has(&copy.refusal(), &["acl_file: both ", "--map"]);
    copy.write("mosquitto.conf", "password_file /one/acl\nacl_file /two/acl");
    assert_has(&copy.refusal(), &["could be /two/acl or /one/acl"]);
}

#[test]
fn an_open_local_listener_does_not_open_the_others() {
    let guarded = free_address();
    let install = MosquittoInstallation::new(&format!(
        "per_listener_settings true\nLISTENER\nallow_anonymous true\n\
         listener {} 127.0.0.1\npassword_file passwd\nacl_file acl",
        guarded.port()
    ));
    install.write("passwd", format!("alice:{HASH}"));
    install.write("acl", "pattern a\npattern deny b");
    install.import();
    let _node = install.start_quorate("mqtt");
    assert!(connect(guarded, V5, "", None, false).connack()[1] >= 0x80);
    for (address, expected) in [(install.address, [true; 3]), (guarded, [true, false, false])] {
        let mut client = connect(address, V5, "", Some("alice"), false);
        assert_eq!(["a", "b", "c"].map(|topic| client.offer(qos1(topic, "x"))), expected);
    }
}

#[test]
fn cluster_nodes_keep_local_listeners_local() {
    let install =
        MosquittoInstallation::new("allow_anonymous true\nlistener 1883 127.0.0.1\nlistener 1884 192.0.2.1");
    let command = "import-mosquitto mosquitto.conf --nodes 192.0.2.2 192.0.2.3";
    assert_has(install.run(&format!("{command} 192.0.2.4")).error(1), &[":3: listener: it admits anonymous"]);
    install.succeed(&format!("{command} 192.0.2.1"));
    let config = install.read("imported/node-2/quorate.toml");
    assert_has(&config, &["[\"127.0.0.1:1883\"]", "[\"192.0.2.3:1884\"]", "node = 2\n"]);
    assert!(!config.contains("8883") && !config.contains("client_ca"), "{config}");
}

#[test]
fn a_bridge_keeps_the_defaults_of_mosquitto() {
    let install = MosquittoInstallation::new(
        "connection site/1\naddresses localhost ::1:8883\nclientid edge\nusername u\npassword a #secret\n\
         topic # # all\ntopic x/+ BOTH 2 \"\" site/\ntopic \"\" in 1 here there\nrestart_timeout 2 9\n\
         cleansession true\nbridge_capath /etc/ssl/certs/\nbridge_insecure true\nlocal_password secret\n\
         topic x/+ out 1",
    );
    let (report, config) = (install.import(), install.read("imported/quorate.toml"));
    let expected = r##"
        [[bridge]]
        name = "site-1"
        address = "localhost:1883"
        fallback_addresses = ["[::1]:8883"]
        protocol = "3.1.1"
        client_id = "edge"
        user = "u"
        password_file = "./bridge-site-1.password"
        tls = true
        keep_alive_s = 60
        clean_start = true
        backoff_min_ms = 2000
        backoff_max_ms = 9000
        status_topic = "$SYS/broker/connection/edge/state"
        out = [{ filter = "x/+", qos = 1, remote_prefix = "site/" }, { filter = "#", qos = 0 }]
        in = [
            { filter = "x/+", qos = 2, remote_prefix = "site/" },
            { filter = "", qos = 1, local_prefix = "here", remote_prefix = "there" },
        ]"##;
    let bridge = |text: &str| text.parse::<toml::Table>().expect("valid TOML").remove("bridge");
    assert_eq!(bridge(&config), bridge(expected));
    assert_eq!(install.read("imported/bridge-site-1.password"), "a #secret\n");
    assert_has(&report, &[":12: bridge_insecure: ", ":13: local_password: "]);
    assert!(!report.contains("secret"), "{report}");
}

#[test]
fn a_wrong_import_command_gets_specific_advice() {
    let install = MosquittoInstallation::new("LISTENER");
    assert_has(install.run("import-mosquitto .").error(1), &["is a directory", "./mosquitto.conf"]);
    assert_has(&install.run("import-mosquitto -c mosquitto.conf").stderr, &["unexpected argument '-c'"]);
}

#[test]
fn a_missing_database_ends_the_output_with_a_warning() {
    let install = MosquittoInstallation::new("persistence true");
    for text in [install.import(), install.read("imported/report.txt")] {
        assert_has(text.rsplit("\n\n").next().expect("a paragraph"), &["WARNING: ", "--database FILE"]);
    }
    assert!(!install.succeed("import-mosquitto mosquitto.conf --no-database --output b").contains("WARNING"));
}

#[test]
fn oversized_files_are_refused_with_the_limit() {
    let plugin = "plugin mosquitto_dynamic_security.so\nplugin_opt_config_file big.conf";
    for (conf, limit) in [
        ("include_dir .", "16 MiB"),
        ("password_file big.conf", "16 MiB"),
        ("acl_file big.conf", "16 MiB"),
        ("certfile big.conf\nkeyfile big.conf", "16 MiB"),
        (plugin, "16 MiB"),
        ("persistence true\npersistence_file big.conf", "4096 MiB"),
    ] {
        let install = MosquittoInstallation::new(conf);
        fs::File::create(install.path("big.conf"))
            .and_then(|file| file.set_len(5 << 30))
            .expect("a sparse file");
        assert_has(&install.refusal(), &["big.conf", limit]);
        if conf == plugin {
            for command in ["import-mosquitto big.conf", "import-acl big.conf"] {
                assert_has(install.run(command).error(1), &[limit]);
            }
        }
    }
}
