//! The options, plugins and rules of mosquitto 2.1.

use super::connect;
use super::installation::{HASH, MosquittoInstallation, assert_has};
use broker_core::codec::Version::V5;
use tests::{free_address, qos1};

#[test]
fn the_http_listener_of_the_container_is_left_out() {
    let install = MosquittoInstallation::new(
        "listener 1883\nallow_anonymous true\nlistener 9883\nprotocol http_api\nhttp_dir /www",
    );
    let (report, config) = install.import_with("");
    assert_has(&report, &["listeners          1", ":4: protocol: the listener is left out"]);
    assert!(config.contains("0.0.0.0:1883") && !config.contains("9883"), "{config}");
}

#[test]
fn plugins_protect_the_listeners_that_use_them() {
    let open = free_address();
    let install = MosquittoInstallation::new(&format!(
        "allow_anonymous true\n\
         plugin_load users /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file passwd\n\
         global_plugin C:\\Program Files\\mosquitto_acl_file.dll\nplugin_opt_acl_file acl\n\
         LISTENER\nplugin_use users\nlistener_allow_anonymous false\nlistener {} 127.0.0.1",
        open.port()
    ));
    // The hash of `secret`, with the 64-byte salt and output of `mosquitto_passwd -H argon2id`.
    let argon2 = "$argon2id$v=19$m=8,t=1,p=1$AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJ\
                  ygpKissLS4vMDEyMzQ1Njc4OTo7PD0+Pw$MECnfrGZkfOfcHjZAviRVLtH0w5hBaQeQ2mx8lnxXGbJVC\
                  qXw/Ndej4/X2oVz6IvR2jf7OhKBRIlRUD/Ouu3Lw";
    install.write("passwd", format!("alice:{HASH}\n bob :{argon2}:room 4"));
    install.write("acl", "pattern a");
    install.import();
    let _node = install.start_quorate("mqtt");
    for (address, user, is_admitted) in [
        (install.address, Some("alice"), true),
        (install.address, Some("bob"), true),
        (install.address, Some("carol"), false),
        (install.address, None, false),
        (open, None, true),
    ] {
        let mut client = connect(address, V5, "", user, false);
        assert_eq!(client.connack()[1] == 0, is_admitted, "{user:?}");
        if is_admitted {
            assert_eq!(["a", "b"].map(|topic| client.offer(qos1(topic, "x"))), [true, false]);
        }
    }
}

#[test]
fn new_options_are_converted_or_reported() {
    let reported = "enable_control_api true;packet_buffer_size 9;retain_expiry_interval 1;\
                    accept_protocol_versions 5;disable_client_cert_date_checks true;\
                    listener_auto_id_prefix a;\
                    plugin mosquitto_sparkplug_aware.so;plugin_load unused a.so;plugin_opt_x 1;connection c;\
                    bridge_max_topic_alias 1;bridge_receive_maximum 1;bridge_reload_type lazy;\
                    bridge_session_expiry_interval 1;bridge_tcp_keepalive 1 1 1;bridge_tcp_user_timeout 1;\
                    bridge_ciphers a;restart_timeout 1 2 3";
    let install = MosquittoInstallation::new(&format!(
        "listener 8080\nport 1883\nlistener_allow_anonymous true\nprotocol websockets\n\
         websockets_origin https://lab.example\nmax_topic_alias_broker 3\npersistent_client_expiration 90s\n\
         {}\naddress localhost\ntopic #",
        reported.replace(';', "\n")
    ));
    let (report, config) = install.import_with("");
    for line in reported.split(';') {
        assert_has(&report, &[&format!(": {}: ", line.split(' ').next().expect("a name"))]);
    }
    assert!(!report.contains("none of the imported") && !config.contains("8080"), "{report}{config}");
    assert_has(
        &config,
        &["origins = [\"https://lab.example\"]", "topic_alias_out_max = 3", "session_expiry_max_s = 90\n"],
    );
}

#[test]
fn lost_restrictions_need_the_flag() {
    MosquittoInstallation::new("plugin /usr/lib/go-auth.so\nauth_opt_backends files")
        .assert_widens(":1: plugin: Quorate cannot run");
    let listener =
        |port| format!("listener {port}\nprotocol websockets\nwebsockets_origin https://{port}.example\n");
    MosquittoInstallation::new(&format!("allow_anonymous true\n{}{}", listener(1), listener(2)))
        .assert_widens("one list of origins");
    let install = MosquittoInstallation::new("global_plugin mosquitto_acl_file.so\nplugin_opt_acl_file acl");
    install.write("acl", "pattern #\npattern deny dev-%c");
    install.assert_widens("acl:2: the pattern \"dev-%c\"");
}

#[test]
fn a_placeholder_inside_a_level_grants_nothing_in_2_1() {
    for (conf, options, is_granted, is_reported) in [
        ("", "", true, true),
        ("", "--mosquitto-version 2.0", true, false),
        ("", "--mosquitto-version 2.1", false, true),
        ("global_max_clients 9", "", false, true),
    ] {
        let install = MosquittoInstallation::new(&format!("acl_file acl\n{conf}"));
        install.write("acl", "pattern write dev-%c/#\npattern write dev/%c");
        let (report, config) = install.import_with(options);
        assert_has(&config, &["dev/%c"]);
        assert_eq!(config.contains("dev-%c"), is_granted, "{config}");
        assert_eq!(report.contains("acl:1: the pattern \"dev-%c/#\""), is_reported, "{report}");
    }
}

#[test]
fn sqlite_persistence_gets_a_recipe_and_a_warning() {
    let install =
        MosquittoInstallation::new("plugin /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_sync full");
    assert_has(
        &install.import(),
        &[":1: plugin: the import cannot read SQLite; add `persistence true`", "WARNING"],
    );
}
