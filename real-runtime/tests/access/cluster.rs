//! Tests that changes reach every member, and that differing files raise an alert.

use super::{ACCEPTED, BAD_LOGIN, Lab, NOT_AUTHORIZED, UNAVAILABLE, connect, eventually, login};
use crate::support::Client;

#[test]
fn removed_user_is_refused_by_every_node_including_one_that_was_down() {
    let lab = Lab::new();
    let [(first, one), (second, two), (third, three)] = lab.start_cluster();
    lab.with_password("users add bob --stdin --config 1.toml", "two");
    lab.with_password("users add carol --stdin --config 2.toml", "three");
    eventually(|| {
        login(three, "c", "bob", "two") == ACCEPTED && login(three, "c", "carol", "three") == ACCEPTED
    });
    third.terminate();
    assert!(third.end().status.success());

    let users = [("alice", "one"), ("bob", "two")];
    for (user, password) in users {
        let (device, connack) = connect(two, user, false, (user, password));
        assert_eq!(connack, [0, ACCEPTED]);
        lab.succeed(&format!("users remove {user} --yes --config 1.toml"));
        device.rest();
        for address in [one, two] {
            assert_eq!(login(address, "c", user, password), BAD_LOGIN);
        }
    }

    // Node 3 starts alone, so its only copy of the settings still has both users.
    first.kill();
    second.kill();
    let (_third, three) = lab.serve(3);
    assert_eq!(Client::connect(three, "early", true, Some(("bob", "two"))).1[1], UNAVAILABLE);
    let mut others = Vec::new();
    // The node may authenticate these clients from its stale copy. It then learns of the removal while
    // their sessions attach, and closes their connections without CONNACK.
    let is_refused = |(user, password)| match Client::return_code(three, user, Some((user, password))) {
        None | Some(UNAVAILABLE) => false,
        Some(BAD_LOGIN | NOT_AUTHORIZED) => true,
        Some(code) => panic!("{user} got the return code {code}"),
    };
    std::thread::scope(|scope| {
        for user in users {
            scope.spawn(move || eventually(|| is_refused(user)));
        }
        others.extend([lab.serve(1), lab.serve(2)]);
    });
    eventually(|| login(three, "bob", "carol", "three") == ACCEPTED);
}

#[test]
fn differing_files_raise_an_alert_and_sessions_stay_until_all_files_agree() {
    let lab = Lab::new();
    let [(mut first, one), _second, (_third, three)] = lab.start_cluster();
    lab.with_password("users add bob --stdin --config 1.toml", "two");
    assert_eq!(connect(one, "logger", false, ("alice", "one")).1, [0, ACCEPTED]);
    lab.write("passwords-1", "");
    lab.with_password("passwd --stdin passwords-1 dave", "four");
    assert!(lab.succeed("config reload --config 2.toml").contains("node 1: reloaded the passwords"));
    first.log_line("the members differ in the password file (node 1 versus nodes 2, 3)");
    assert_eq!(connect(three, "logger", false, ("alice", "one")).1, [1, ACCEPTED]);

    for node in [2, 3] {
        lab.write(&format!("passwords-{node}"), &lab.read("passwords-1"));
    }
    lab.succeed("config reload --config 2.toml");
    eventually(|| login(one, "logger", "bob", "two") == ACCEPTED);
}
