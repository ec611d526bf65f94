//! The `[[listener]]` tables of a cluster's members.

use super::{ACCEPTED, BAD_LOGIN, LAMP, dir_with_users};
use tests::installed::has_loopback_network;
use tests::tls::encrypt;
use tests::{ConnectExt as _, await_ready, eventually, free_address, free_hosts, return_code, v3};

#[test]
fn a_new_member_inherits_the_policy_and_a_later_difference_is_reported() {
    if !has_loopback_network() {
        return;
    }
    let dir = dir_with_users();
    let [founders @ .., new_host] = free_hosts::<4>();
    dir.succeed(&format!("prepare lab {}", founders.map(|host| host.to_string()).join(" ")));
    dir.succeed("certs lab/certs lamp public");
    dir.succeed("certs guests guest");
    let clients = free_address().port();
    let mut members = [1, 2, 3].map(|node| {
        let file = format!("lab/node-{node}/quorate.toml");
        let host = founders[node - 1];
        dir.replace(&file, &format!("listen = [\"{host}:8883\"]"), "");
        let tables = format!(
            "[[listener]]\nlisten = ['{host}:{clients}']\nprotocol = 'mqtts'\nclient_ca = 'ca.crt'\n\
             authentication = 'certificate-and-password'\n\
             [[listener]]\nlisten = ['127.0.0.1:0']\nprotocol = 'wss'\nrequire_certificate = true\n\
             client_ca = 'guests/ca.crt'\ncertificate = '../certs/public.crt'\nkey = '../certs/public.key'\n"
        );
        dir.append(&file, &tables);
        dir.start(&format!("serve --config {file}"))
    });
    await_ready(&mut members);
    let token = dir.succeed(&format!("invite lab {new_host}"));
    let mut joined = dir.start(&format!("join --folder new {}", token.trim()));
    joined.expect_log("[[listener]] 2 uses this node's certificate");
    joined.expect_line("node 4 joins; to restart it later, run `quorate serve --config quorate.toml` in new");
    let address = joined.address_of("mqtts");
    assert_eq!(address.to_string(), format!("{new_host}:{clients}"), "`tls.listen` must not be opened");
    assert_eq!(joined.address_of("wss").ip().to_string(), "127.0.0.1");
    assert_eq!(dir.read("new/listener-2-ca.crt"), dir.read("guests/ca.crt"));
    joined.expect_line("cluster ready");
    let connect = |certificate, login| {
        return_code(encrypt(&dir.path("lab"), address, certificate), v3("").login(login))
    };
    assert_eq!((connect(None, LAMP), connect(Some("lamp"), None)), (None, Some(BAD_LOGIN)));
    eventually(|| connect(Some("lamp"), LAMP) == Some(ACCEPTED));

    joined.kill();
    dir.replace("new/quorate.toml", "-and-password", "");
    let _restarted = dir.start("serve --config new/quorate.toml");
    members[0].expect_log(&format!("[[listener]] on port {clients} (nodes 1, 2, 3 versus node 4)"));
}
