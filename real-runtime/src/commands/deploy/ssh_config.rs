//! The user's SSH configuration, as `ssh -G` prints it.

use quorate_common::error::Failure;
use std::collections::BTreeMap;
use std::io;
use std::process::Command;

/// The settings of the user's SSH configuration for one destination.
pub(super) struct SshConfig(BTreeMap<String, String>);

impl SshConfig {
    pub(super) fn read(destination: &str) -> Result<Self, Failure> {
        let output = Command::new("ssh")
            .args(["-G", "-T", "--", destination])
            .output()
            .map_err(|it| cannot_run_ssh(&it))?;
        Ok(Self::parse(&format!("hostname {destination}\n{}", String::from_utf8_lossy(&output.stdout))))
    }

    fn parse(text: &str) -> Self {
        let settings = text.lines().filter_map(|line| line.split_once(' '));
        let settings = settings.filter(|(_, value)| !["none", "0"].contains(value));
        SshConfig(settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    pub(super) fn host_name(&self) -> &str {
        self.0.get("hostname").map_or("", String::as_str)
    }

    pub(super) fn has_jump_host(&self) -> bool {
        self.0.contains_key("proxyjump") || self.0.contains_key("proxycommand")
    }

    /// The options that detect a dead host, unless the user has set them.
    pub(super) fn missing_timeouts(&self) -> Vec<&'static str> {
        let mut options = Vec::new();
        // This timeout would include the login at a jump host.
        if !self.0.contains_key("connecttimeout") && !self.has_jump_host() {
            options.push("-oConnectTimeout=10");
        }
        if !self.0.contains_key("serveraliveinterval") {
            options.push("-oServerAliveInterval=10");
        }
        options
    }
}

pub(super) fn cannot_run_ssh(error: &io::Error) -> Failure {
    Failure::run(format!("cannot run ssh: {error}; install the package openssh-client"))
}

#[cfg(test)]
mod tests {
    use super::SshConfig;

    #[test]
    fn timeouts_are_added_only_where_the_user_has_none() {
        let added = |text: &str| SshConfig::parse(text).missing_timeouts();
        assert_eq!(
            added("connecttimeout none\nserveraliveinterval 0"),
            ["-oConnectTimeout=10", "-oServerAliveInterval=10"]
        );
        assert_eq!(added("proxyjump gate\nconnecttimeout none"), ["-oServerAliveInterval=10"]);
        assert!(added("connecttimeout 90\nserveraliveinterval 60").is_empty());
    }
}
