//! Data for the dashboard that the cluster of the browser tests does not have.

use super::get;
use tests::{Workdir, bind_loopback, eventually, free_port_range};

#[test]
fn an_https_dashboard_keeps_its_host_name_and_bridges_and_destinations_have_a_search() {
    let (dir, port) = (Workdir::new(), free_port_range().start);
    let (_listener, remote) = bind_loopback();
    dir.succeed("certs . node,localhost");
    dir.write("token", "monitor-0123456789abcdef");
    let (mut node, _) = dir.serve(&format!(
        "[tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'node.crt'\nkey = 'node.key'\n\
         [monitoring]\nlisten = ['127.0.0.1:0']\nlisten_tls = ['localhost:{port}']\ntoken_file = 'token'\n\
         [alerts]\nwebhook = 'http://{remote}/'\n\
         [[bridge]]\nname = 'central'\naddress = '{remote}'\nclient_id = 'lab'\nout = ['lab/#']"
    ));
    let http = node.expect("the dashboard", |line| {
        line.strip_prefix("dashboard http://")?.strip_suffix('/')?.parse().ok()
    });
    let urls = &get(http, "cluster")["nodes"][0]["report"]["dashboards"];
    assert_eq!(urls[0], format!("http://{http}/"));
    assert_eq!(urls[1], format!("https://localhost:{port}/"));
    for search in ["bridges?search=CENTR", "alerts/destinations?search=webhook"] {
        eventually(|| get(http, search)["total"] == 1);
        assert_eq!(get(http, &format!("{search}-absent"))["total"], 0);
    }
    node.kill();
}
