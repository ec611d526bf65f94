//! The `[[listener]]` tables of a cluster's members.

use super::{ACCEPTED, BAD_LOGIN, LAMP, lab_with_users};
use crate::encrypted::encrypt;
use crate::support::{Client, Running, free_address, has_loopback_network};

#[test]
fn a_new_member_inherits_the_policy_and_a_later_difference_is_reported() {
    if !has_loopback_network() {
        return;
    }
    let lab = lab_with_users();
    lab.succeed("prepare lab 127.45.0.1 127.45.0.2 127.45.0.3");
    lab.succeed("certs lab/certs lamp public");
    lab.succeed("certs guests guest");
    let [peers, http, clients] = [(); 3].map(|()| free_address().port());
    let mut members = [1, 2, 3].map(|node| {
        let file = format!("lab/node-{node}/quorate.toml");
        let text =
            lab.read(&file).replace(":7001", &format!(":{peers}")).replace(":9883", &format!(":{http}"));
        let text = text.replace(&format!("listen = [\"127.45.0.{node}:8883\"]"), "");
        let tables = format!(
            "[[listener]]\nlisten = ['127.45.0.{node}:{clients}']\nprotocol = 'mqtts'\nclient_ca = 'ca.crt'\n\
             authentication = 'certificate-and-password'\n\
             [[listener]]\nlisten = ['127.0.0.1:0']\nprotocol = 'wss'\nrequire_certificate = true\n\
             client_ca = 'guests/ca.crt'\ncertificate = '../certs/public.crt'\nkey = '../certs/public.key'\n"
        );
        lab.write(&file, &(text + &tables));
        Running::start(&mut lab.command(&format!("serve --config {file}")))
    });
    members.iter_mut().for_each(|member| member.line("cluster ready"));
    let token = lab.succeed("invite lab 127.45.0.4");
    let mut joined = Running::start(&mut lab.command(&format!("join --folder new {}", token.trim())));
    joined.log_line("[[listener]] 2 uses this node's certificate");
    joined.line("node 4 joins; to restart it later, run `quorate serve --config quorate.toml` in new");
    let address = joined.address_of("mqtts");
    assert_eq!(address.to_string(), format!("127.45.0.4:{clients}"), "`tls.listen` stays closed");
    assert_eq!(joined.address_of("wss").ip().to_string(), "127.0.0.1");
    assert_eq!(lab.read("new/listener-2-ca.crt"), lab.read("guests/ca.crt"));
    joined.line("cluster ready");
    let connect = |certificate, login| {
        Client::return_code_over(encrypt(&lab.0.path().join("lab"), address, certificate), login)
    };
    assert_eq!((connect(None, LAMP), connect(Some("lamp"), None)), (None, Some(BAD_LOGIN)));
    super::eventually(|| connect(Some("lamp"), LAMP) == Some(ACCEPTED));

    joined.kill();
    lab.write("new/quorate.toml", &lab.read("new/quorate.toml").replace("-and-password", ""));
    let _restarted = Running::start(&mut lab.command("serve --config new/quorate.toml"));
    members[0].log_line(&format!("[[listener]] on port {clients} (nodes 1, 2, 3 versus node 4)"));
}
