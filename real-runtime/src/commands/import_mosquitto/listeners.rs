//! Converts listeners to `[[listener]]` tables, with the defaults of mosquitto 2.

use super::conf::MosquittoConf;
use super::directive::{ConfSection, MosquittoOptionLine};
use super::files::OutputFiles;
use super::locator::FileLocator;
use super::plugins::DYNAMIC_SECURITY;
use super::tls::{TlsIdentity, TrustedCas};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::address::Host;
use quorate_common::error::Failure;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::num::NonZeroU16;
use toml_edit::{Array, Table, value};

const DEFAULT_PORT: u16 = 1883;

/// The source of a client's user name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UserNameSource {
    None,
    Password,
    Certificate,
}

pub(super) struct ImportedListener<'a> {
    /// The line that opens the listener. `None` if the configuration has no such line.
    pub(super) origin: Option<&'a MosquittoOptionLine>,
    pub(super) section: &'a ConfSection,
    pub(super) security: ConfSection,
    pub(super) authentication: UserNameSource,
    pub(super) admits_anonymous: bool,
    binding: PortBinding,
    /// All options except `listen`, which depends on the node.
    options: Table,
}

struct PortBinding {
    port: u16,
    hosts: Vec<Host>,
    /// Whether `hosts` is one network address of mosquitto's machine.
    is_specific: bool,
}

/// Converts the listeners, except those that Quorate cannot serve or that refuse every client. `nodes` is
/// empty for a single node.
pub(super) fn convert<'a>(
    conf: &'a MosquittoConf,
    nodes: &[Host],
    locator: &FileLocator,
    files: &mut OutputFiles,
) -> Result<Vec<ImportedListener<'a>>, Failure> {
    let (mut listeners, mut first_skipped) = (Vec::new(), None);
    let mut skip = |line: &MosquittoOptionLine, reason: &str| {
        line.note(format!("the listener is left out: {reason}"));
        first_skipped.get_or_insert_with(|| line.error(reason));
    };
    for (section, origin) in open_sections(conf)? {
        if let Some(line) = origin.filter(|line| line.name == "listener" && line.word() == "0") {
            skip(line, "Quorate has no Unix sockets for clients; use `listener 1883 127.0.0.1`");
            continue;
        }
        if let Some(line) = section.last("protocol").filter(|line| line.word() == "http_api") {
            skip(line, "it serves mosquitto's HTTP API; `[monitoring]` has Quorate's dashboard and API");
            continue;
        }
        let security = conf.security_of(section);
        let mut listener = ImportedListener {
            origin,
            section,
            authentication: UserNameSource::None,
            admits_anonymous: security.boolean("allow_anonymous", origin.is_none())?,
            security,
            binding: PortBinding::parse(section, origin.is_none())?,
            options: Table::new(),
        };
        listener.choose_authentication()?;
        if listener.authentication == UserNameSource::None && !listener.admits_anonymous {
            let line = origin
                .or(listener.security.peek("allow_anonymous"))
                .expect("a line has disabled anonymous access");
            skip(
                line,
                "mosquitto 2 refuses every client here; add a `password_file`, or `allow_anonymous \
                 true`, which was the default of mosquitto 1",
            );
            continue;
        }
        listener.check_nodes(nodes)?;
        if let Some(line) =
            origin.filter(|_| listeners.iter().any(|other| listener.conflicts_with(other, nodes.first())))
        {
            return Err(
                line.error("another listener would have the same address and port; change one of them")
            );
        }
        listener.convert_options(&format!("listener-{}", listeners.len() + 1), locator, files)?;
        listeners.push(listener);
    }
    first_skipped.filter(|_| listeners.is_empty()).map_or(Ok(listeners), Err)
}

/// The origins that the WebSocket listeners allow. Quorate has one list for all of them.
pub(super) fn origins<'a>(listeners: &[ImportedListener<'a>]) -> Result<BTreeSet<&'a str>, Failure> {
    let is_websocket =
        |section: &&ConfSection| section.peek("protocol").is_some_and(|line| line.word() == "websockets");
    let sections = listeners.iter().map(|listener| listener.section).filter(is_websocket);
    let lists: Vec<_> = sections.map(|section| section.all("websockets_origin")).collect();
    let values = |lines: &[&'a MosquittoOptionLine]| -> BTreeSet<_> {
        lines.iter().map(|line| &*line.value).collect_btree()
    };
    let all = values(&lists.concat());
    for lines in &lists {
        let Some(line) = lines.first() else { continue };
        line.note("Quorate also accepts pages that come from the node's own address");
        if values(lines) != all {
            line.widens_access(
                "Quorate has one list of origins, so this listener would accept those of the others; give \
                 all listeners the same origins",
            )?;
        }
    }
    Ok(all)
}

/// The sections for which mosquitto opens a listener, each with the line that causes it.
fn open_sections(conf: &MosquittoConf) -> Result<Vec<(&ConfSection, Option<&MosquittoOptionLine>)>, Failure> {
    let default = &conf.default_listener;
    let mut sections: Vec<_> =
        conf.listeners.iter().map(|section| (section, section.last("listener"))).collect();
    let mut origin = default.last("port").or(default.last("bind_address"));
    let is_port_free =
        sections.iter().all(|(_, line)| line.is_some_and(|line| line.word().parse() != Ok(DEFAULT_PORT)));
    if origin.is_none() && !sections.is_empty() && is_port_free {
        let options =
            ["certfile", "password_file", "max_connections", "protocol"].map(|name| default.peek(name));
        origin = options.into_iter().flatten().find(|line| !matches!(line.word(), "-1" | "mqtt"));
        if let Some(line) = origin {
            line.note("it follows no `listener` line in its file, so it opens port 1883, as in mosquitto");
        }
    }
    if origin.is_some() || sections.is_empty() {
        sections.insert(0, (default, origin));
        return Ok(sections);
    }
    let restrictions = [
        "acl_file",
        "bind_interface",
        "certfile",
        "crlfile",
        "password_file",
        "require_certificate",
        "use_username_as_clientid",
        DYNAMIC_SECURITY,
    ];
    match restrictions.iter().filter_map(|name| default.peek(name)).find(|line| line.word() != "false") {
        Some(line) => {
            Err(line.error("it protects no listener; put it after a `listener` line of the same file"))
        }
        None => Ok(sections),
    }
}

impl ImportedListener<'_> {
    /// The `[[listener]]` table of the cluster node at `node`, or of a single node.
    pub(super) fn table(&self, node: Option<&Host>) -> Table {
        let (hosts, port) = (self.binding.hosts_of(node), self.binding.port);
        let mut table = Table::new();
        table["listen"] = value(hosts.iter().map(|host| host.at(port).to_string()).collect::<Array>());
        table.extend(self.options.clone());
        table
    }

    fn conflicts_with(&self, other: &ImportedListener<'_>, node: Option<&Host>) -> bool {
        let (own, other) = (&self.binding, &other.binding);
        own.port == other.port && own.hosts_of(node).iter().any(|host| other.hosts_of(node).contains(host))
    }

    fn choose_authentication(&mut self) -> Result<(), Failure> {
        if self.section.peek("certfile").is_some() {
            if let Some(line) = self.section.enabled("use_identity_as_username")? {
                if !self.section.boolean("require_certificate", false)? {
                    return Err(
                        line.error("mosquitto refuses every client here; add `require_certificate true`")
                    );
                }
                (self.authentication, self.admits_anonymous) = (UserNameSource::Certificate, false);
                return Ok(());
            }
            if let Some(line) = self.section.enabled("use_subject_as_username")? {
                return Err(line.error(
                    "Quorate names a user by the certificate's common name, so other rules would apply; \
                     change to `use_identity_as_username`, and rename the users in the ACL file",
                ));
            }
        }
        if self.security.peek("password_file").or(self.security.peek(DYNAMIC_SECURITY)).is_some() {
            self.authentication = UserNameSource::Password;
        }
        Ok(())
    }

    /// Refuses to move an anonymous listener to addresses that may be in another network.
    fn check_nodes(&self, nodes: &[Host]) -> Result<(), Failure> {
        let host = &self.binding.hosts[0];
        let is_moved = self.binding.is_specific && !nodes.is_empty() && !nodes.contains(host);
        match self.origin.filter(|_| is_moved) {
            Some(line) if self.admits_anonymous => {
                return Err(line.error(format!(
                    "it admits anonymous clients only at {host}, and the nodes may be in another \
                     network; change the address to that of a node"
                )));
            }
            Some(line) => line.note(format!("each node listens on its own address instead of {host}")),
            None => {}
        }
        Ok(())
    }

    fn convert_options(
        &mut self,
        name: &str,
        locator: &FileLocator,
        files: &mut OutputFiles,
    ) -> Result<(), Failure> {
        let (section, options) = (self.section, &mut self.options);
        let identity = TlsIdentity::read(section, ["certfile", "keyfile"], locator)?;
        let protocol = match section.last("protocol").map(|line| (line, line.word())) {
            None | Some((_, "mqtt")) => "mqtt",
            Some((line, "websockets")) => {
                if section.peek("websockets_origin").is_none() {
                    line.note("web pages from other sites may need an entry in `websocket.origins`");
                }
                "ws"
            }
            Some((line, word)) => return Err(line.unexpected(word, "`mqtt` or `websockets`")),
        };
        options["protocol"] = value(format!("{protocol}{}", if identity.is_some() { "s" } else { "" }));
        options["authentication"] = value(match self.authentication {
            UserNameSource::None => "none",
            UserNameSource::Password => "password",
            UserNameSource::Certificate => "certificate",
        });
        if self.authentication == UserNameSource::Password && self.admits_anonymous {
            options["allow_anonymous"] = value(true);
        }
        if let Some((_, limit)) = section.limit("max_connections")? {
            options["connections_max"] = value(limit);
        }
        let Some(identity) = identity else { return Ok(()) };
        let authorities = TrustedCas::read(section, ["cafile", "capath"], locator)?;
        options["certificate"] = files.add(format!("{name}.crt"), identity.chain_to_pem(&authorities));
        options["key"] = files.add(format!("{name}.key"), identity.key);
        if let Some(line) = section.enabled("require_certificate")? {
            let mut trusted = authorities.to_pem(line)?;
            if let Some(crlfile) = section.single("crlfile")? {
                trusted += &authorities.crls(crlfile, locator)?;
                options["require_crl"] = value(true);
            }
            if authorities.lacks_an_issuer() {
                line.widens_access(
                    "a trusted CA lacks its issuer, so mosquitto refuses the clients that it has signed, but \
                     Quorate would accept them; add the issuer to `cafile`, or remove that CA",
                )?;
            }
            options["client_ca"] = files.add(format!("{name}-ca.crt"), trusted);
            if self.authentication != UserNameSource::Certificate {
                options["require_certificate"] = value(true);
            }
        }
        Ok(())
    }
}

impl PortBinding {
    fn hosts_of<'a>(&'a self, node: Option<&'a Host>) -> &'a [Host] {
        // Nodes with loopback addresses share a machine, so they cannot share a wildcard address.
        let own = node.filter(|node| self.is_specific || node.at(self.port).is_loopback());
        own.map_or(&self.hosts, std::slice::from_ref)
    }

    fn parse(section: &ConfSection, mut is_local: bool) -> Result<Self, Failure> {
        let port = match section.last("listener").or(section.last("port")) {
            Some(line) => line.parse::<NonZeroU16>(line.word(), "a port")?.get(),
            None => DEFAULT_PORT,
        };
        if let Some(line) = section.single("bind_interface")? {
            if !matches!(line.word(), "lo" | "lo0") {
                return Err(line.error(
                    "Quorate binds addresses, and would listen on all interfaces; write `listener PORT \
                     ADDRESS` with the interface's address, and remove the line",
                ));
            }
            is_local = true;
        }
        let address = match section.last("listener") {
            Some(line) => line.words().nth(1).map(|word| (line, word)),
            None => section.single("bind_address")?.map(|line| (line, line.word())),
        };
        if let Some((line, word)) = address.filter(|_| !is_local) {
            let host: Host = line.parse(word, "an IP address or a host name")?;
            let is_wildcard = word.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
            return Ok(PortBinding {
                port,
                is_specific: !is_wildcard && !host.at(port).is_loopback(),
                hosts: vec![host],
            });
        }
        let [v4, v6]: [IpAddr; 2] = match is_local {
            true => [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            false => [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        };
        let addresses = match section.last("socket_domain").map(|line| (line, line.word())) {
            // Like mosquitto, do without IPv6 on a machine that lacks it.
            None if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() => vec![v4, v6],
            None | Some((_, "ipv4")) => vec![v4],
            Some((_, "ipv6")) => vec![v6],
            Some((line, word)) => return Err(line.unexpected(word, "`ipv4` or `ipv6`")),
        };
        Ok(PortBinding { port, hosts: addresses.into_iter().map(Host::from).collect(), is_specific: false })
    }
}
