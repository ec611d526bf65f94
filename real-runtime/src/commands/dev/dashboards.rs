//! Finds the monitoring addresses and data directories of `quorate dev`, for commands that are given no address.

use super::args::DevClusterSettings;
use super::layout::{DASHBOARD_PORT_OFFSET, read_config};
use quorate_common::address::Address;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The loopback addresses at which the nodes of `quorate dev` may serve monitoring: first the
/// addresses in the configurations under `args.data`, then those derived from `args.port`.
pub(crate) fn dashboards(args: &DevClusterSettings) -> Vec<SocketAddr> {
    // Stop at the first configuration that is missing or unreadable. An unreadable one may belong
    // to another user's cluster.
    let configs = (1..=u16::MAX).map_while(|number| read_config(&args.data, number).ok().flatten());
    let listed = configs.filter_map(|config| config.monitoring).flat_map(|monitoring| monitoring.listen);
    let listed = listed.filter(Address::is_loopback).filter_map(|address| address.socket_addr());
    let by_port =
        (0..args.nodes).map(|index| (Ipv4Addr::LOCALHOST, args.port + DASHBOARD_PORT_OFFSET + index).into());
    listed.chain(by_port).collect()
}

/// The data directories of the nodes of `quorate dev` under `args.data`.
pub(crate) fn data_dirs(args: &DevClusterSettings) -> Vec<PathBuf> {
    let configs = (1..=u16::MAX).map_while(|number| read_config(&args.data, number).ok().flatten());
    configs.map(|config| config.data).collect()
}

#[cfg(test)]
mod tests {
    use super::{DevClusterSettings, dashboards};
    use std::fs;

    #[test]
    fn written_configurations_come_before_the_default_ports() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = DevClusterSettings { data: folder.path().to_owned(), ..DevClusterSettings::default() };
        let ports = || dashboards(&args).iter().map(|address| address.port()).collect::<Vec<_>>();
        assert_eq!(ports(), [2083, 2084, 2085]);
        for (node, listen) in [(1, "'127.0.0.1:5'"), (2, "'192.0.2.1:6'"), (3, "'127.0.0.1:7'")] {
            let own = folder.path().join(format!("node-{node}"));
            fs::create_dir(&own).expect("writable");
            fs::write(own.join("quorate.toml"), format!("[monitoring]\nlisten = [{listen}]"))
                .expect("writable");
        }
        assert_eq!(ports(), [5, 7, 2083, 2084, 2085], "only loopback addresses are queried");
    }
}
