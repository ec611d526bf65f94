//! Tests that changes to the access settings reach every member, and that an alert fires if the members'
//! password files differ.

use super::{ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE, login, resume, start_cluster};
use tests::{ConnectExt as _, Workdir, connack, eventually, return_code, v3};

#[test]
fn removed_user_is_refused_by_every_node_including_one_that_was_down() {
    let dir = Workdir::new();
    let [(first, one), (second, two), (third, three)] = start_cluster(&dir, "");
    dir.succeed_with_input("users add bob --stdin --config 1.toml", "two");
    dir.succeed_with_input("users add carol --stdin --config 2.toml", "three");
    eventually(|| {
        login(three, "c", "bob", "two") == ACCEPTED && login(three, "c", "carol", "three") == ACCEPTED
    });
    third.stop();

    let users = [("alice", "one"), ("bob", "two")];
    for (user, password) in users {
        let device = resume(two, user, (user, password));
        assert_eq!(device.connack(), [0, ACCEPTED]);
        dir.succeed(&format!("users remove {user} --yes --config 1.toml"));
        device.await_close();
        for address in [one, two] {
            assert_eq!(login(address, "c", user, password), BAD_LOGIN);
        }
    }

    // Node 3 starts alone, so its only copy of the settings still has both users.
    first.kill();
    second.kill();
    let (_third, three) = dir.serve_node(3);
    assert_eq!(connack(three, v3("early").login(("bob", "two")))[1], UNAVAILABLE);
    let mut others = Vec::new();
    // The node may authenticate these clients from its stale copy. It then learns of the removal while
    // their sessions attach, and closes their connections without CONNACK.
    let is_refused = |(user, password)| match return_code(three, v3(user).login((user, password))) {
        None | Some(UNAVAILABLE) => false,
        Some(BAD_LOGIN | NOT_AUTHORIZED) => true,
        Some(code) => panic!("{user} got the return code {code}"),
    };
    std::thread::scope(|scope| {
        for user in users {
            scope.spawn(move || eventually(|| is_refused(user)));
        }
        others.extend([dir.serve_node(1), dir.serve_node(2)]);
    });
    eventually(|| login(three, "bob", "carol", "three") == ACCEPTED);
}

#[test]
fn differing_files_raise_an_alert_and_sessions_stay_until_all_files_agree() {
    let dir = Workdir::new();
    let [(mut first, one), _second, (_third, three)] = start_cluster(&dir, "");
    dir.succeed_with_input("users add bob --stdin --config 1.toml", "two");
    assert_eq!(resume(one, "logger", ("alice", "one")).connack(), [0, ACCEPTED]);
    dir.write("passwords-1", "");
    dir.succeed_with_input("passwd --stdin passwords-1 dave", "four");
    assert!(dir.succeed("config reload --config 2.toml").contains("node 1: reloaded the passwords"));
    first.expect_log("the members differ in the password file (node 1 versus nodes 2, 3)");
    assert_eq!(resume(three, "logger", ("alice", "one")).connack(), [1, ACCEPTED]);

    for node in [2, 3] {
        dir.write(&format!("passwords-{node}"), dir.read("passwords-1"));
    }
    dir.succeed("config reload --config 2.toml");
    eventually(|| login(one, "logger", "bob", "two") == ACCEPTED);
}
