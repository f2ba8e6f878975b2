//! The settings as `/diagnostics` shows them.

use std::{collections::BTreeMap, path::Path, time::Duration};

use trandb_cluster::node::RecoveryMode;
use trandb_storage::Fsync;
use trandb_telemetry::monitoring::ProcessInfo;

use super::Config;

impl Config {
    /// Describes the process that runs with these settings. Must be called within the runtime.
    pub fn process_info(&self) -> ProcessInfo {
        ProcessInfo::new(
            settings(self),
            self.exposure_warning(),
            self.data.data_dir.as_deref(),
        )
    }
}

/// Returns the settings that may be shown. Each is named here, so that a new flag cannot leak a secret.
fn settings(config: &Config) -> BTreeMap<String, String> {
    let time = |time: Duration| humantime::format_duration(time).to_string();
    let path = |path: &Path| path.display().to_string();
    let mut all = vec![
        ("listen", config.listen.to_string()),
        ("shards", config.shards().to_string()),
        ("memory-limit", config.memory_limit.to_string()),
        ("allowed-hosts", config.allowed_hosts.join(",")),
        ("connections-max", config.connections_max.to_string()),
        ("header-timeout", time(config.header_timeout)),
        ("body-timeout", time(config.body_timeout)),
        ("write-timeout", time(config.write_timeout)),
        ("drain-delay", time(config.drain_delay)),
        ("drain-timeout", time(config.drain_timeout)),
        ("log", config.log.clone()),
        ("cors-origin", config.access.cors_origin.join(",")),
        ("insecure", config.access.insecure.to_string()),
        ("partition", config.partition.join(",")),
    ];
    let access = &config.access;
    for (name, is_set, shown) in [
        ("testing", config.testing.testing, "true"),
        ("in-memory", config.data.in_memory, "true"),
        ("allow-plain-peers", access.allow_plain_peers, "true"),
        ("admin-token", access.admin_token().is_some(), "set"),
        ("peer-secret", access.peer_secret().is_some(), "set"),
    ] {
        all.extend(is_set.then(|| (name, shown.to_owned())));
    }
    let peer_name = config.access.peer_tls_name.as_ref();
    for (name, value) in [
        ("peer-tls-name", peer_name.map(|it| it.as_ref().to_owned())),
        (
            "memory-ceiling",
            config.memory_ceiling.map(|it| it.to_string()),
        ),
        ("threads", config.threads.map(|it| it.to_string())),
        ("slow-log", config.telemetry.slow_log.map(time)),
    ] {
        all.extend(value.map(|value| (name, value)));
    }
    for (name, file) in [
        ("tls-cert", &config.access.tls_cert),
        ("tls-client-ca", &config.access.tls_client_ca),
        ("peer-tls-cert", &config.access.peer_tls_cert),
        ("tokens", &config.access.tokens),
        ("audit-log", &config.access.audit_log),
        ("load", &config.testing.load),
    ] {
        all.extend(file.as_deref().map(|file| (name, path(file))));
    }
    if let Ok(Some((directory, fsync))) = config.data.directory() {
        let fsync = match fsync {
            Fsync::Always => "always",
            Fsync::EverySecond => "everysec",
            Fsync::Never => "never",
        };
        all.extend([("data-dir", path(directory)), ("fsync", fsync.to_owned())]);
    }
    if let Some(backups) = config.backup.schedule() {
        all.extend([
            ("backup-dir", path(&backups.directory)),
            ("backup-every", time(backups.every)),
            ("backup-keep", backups.keep.to_string()),
        ]);
    }
    if let Ok(Some(member)) = config.cluster.member_config(config.listen) {
        let recovery = match member.recovery {
            RecoveryMode::Manual => "manual",
            RecoveryMode::AutoIfLeader => "auto-if-leader",
            RecoveryMode::Auto => "auto",
        };
        all.extend([
            ("name", member.info.name),
            ("zone", member.info.zone),
            ("peers", member.peers.join(",")),
            ("peer-listen", member.peer_listen.to_string()),
            ("dead-after", time(member.dead_after)),
            ("recovery", recovery.to_owned()),
            ("read-lease", config.cluster.read_lease.to_string()),
            ("hold-version", config.cluster.hold_version.to_string()),
        ]);
    }
    let used = all.into_iter().filter(|(_, value)| !value.is_empty());
    used.map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::CommandLine;

    #[test]
    fn settings_show_the_values_of_their_flags() {
        let flags = [
            ("listen", "127.0.0.1:7000"),
            ("shards", "3"),
            ("allowed-hosts", "a.example,b.example"),
            ("connections-max", "99"),
            ("header-timeout", "11s"),
            ("body-timeout", "12s"),
            ("write-timeout", "13s"),
            ("tokens", "/etc/tokens"),
            ("data-dir", "/data"),
            ("fsync", "everysec"),
        ];
        let arguments = flags.map(|(name, value)| format!("--{name}={value}"));
        let line = CommandLine::parse_from([String::new()].into_iter().chain(arguments));
        let shown = settings(&line.config);
        for (name, value) in flags {
            assert_eq!(shown.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert_eq!(shown.get("cors-origin"), None, "it is not set");
    }

    #[test]
    fn secrets_are_not_shown() {
        let flags = ["", "--admin-token=hidden", "--peer-secret=hidden"];
        let config = CommandLine::parse_from(flags).config;
        let shown = format!("{:?} {config:?}", settings(&config));
        assert!(shown.contains(r#""peer-secret": "set""#), "{shown}");
        assert!(!shown.contains("hidden"), "{shown}");
    }
}
