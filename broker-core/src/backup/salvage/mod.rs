//! Takes a backup from the data directories of stopped nodes, which may be damaged or incomplete.

mod member;
mod segments;
mod standalone;

use super::error::BackupError;
use super::file::BackupWriter;
use super::summary::{BackupHeader, SettingsEntries, Summary};
use crate::admin::Settings;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{SessionId, ShardId};
use crate::base::time::{ClockOffset, WallTime};
use crate::membership::ShardMap;
use crate::message::is_node;
use crate::shard::ShardState;
use crate::shard::admin::record::{Qos2Exchanges, Record, SessionBackup};
use crate::shard::session::NEVER_S;
use crate::shard::state::export::ExportPart;
use crate::wal::disk::Disk;
use crate::wal::salvage::salvage;
use bytestring::ByteString;
use member::SalvagedMembers;
use segments::SegmentReader;
use std::collections::BTreeMap;
use std::io::{Seek, Write};

/// The state of the shards that could be read, each with the offset of its clock.
type SalvagedShards = BTreeMap<ShardId, (ShardState, ClockOffset)>;

/// Formats a Unix time for a warning. The core has no calendar.
type TimeFormatter = fn(WallTime) -> String;

/// The data salvaged from one standalone node, or from members of one cluster.
pub struct SalvagedData {
    format_time: TimeFormatter,
    standalone: Option<ShardState>,
    members: SalvagedMembers,
    warnings: Vec<String>,
}

impl SalvagedData {
    /// Starts without data. `format_time` formats the Unix times in the warnings.
    pub fn new(format_time: TimeFormatter) -> Self {
        SalvagedData {
            format_time,
            standalone: None,
            members: SalvagedMembers::default(),
            warnings: Vec::new(),
        }
    }

    /// Reads the data directory on `disk`, without changing it. `name` identifies it in messages.
    ///
    /// # Errors
    /// If it holds no readable data, is too new, or does not belong with the earlier directories.
    pub fn add(&mut self, name: &str, disk: &mut impl Disk) -> Result<(), BackupError> {
        let fail = |why: String| BackupError::Unsalvageable(format!("cannot use {name}: {why}"));
        let mut found = salvage(disk).map_err(|error| fail(error.to_string()))?;
        if found.snapshot.is_none() && found.records.is_empty() {
            let why = found
                .findings
                .pop()
                .unwrap_or_else(|| "it holds no log; pass a node's data directory".to_owned());
            return Err(fail(why));
        }
        let is_standalone = standalone::is_standalone(&found);
        if self.standalone.is_some() || (is_standalone && !self.members.is_empty()) {
            return Err(fail("only directories of members of one cluster can be merged".to_owned()));
        }
        let mut findings = std::mem::take(&mut found.findings);
        if is_standalone {
            self.standalone = Some(standalone::replay(found, self.format_time, &mut findings).map_err(fail)?);
        } else {
            self.members.add(found, &mut findings).map_err(fail)?;
        }
        self.warnings.extend(findings.into_iter().map(|finding| format!("In {name}, {finding}.")));
        Ok(())
    }

    /// The most recent replicated settings that were found.
    pub fn settings(&self) -> Settings {
        let standalone = self.standalone.as_ref().map(|state| state.settings().clone());
        standalone.or_else(|| self.members.settings()).unwrap_or_default()
    }

    /// Writes the backup at Unix time `wall`. `id` must be random, and `source` describes the
    /// directories. `on_progress` receives the number of bytes written.
    ///
    /// # Errors
    /// If `out` cannot be written, or no directory was added.
    pub fn write(
        mut self,
        disks: &mut [impl Disk],
        out: impl Write + Seek,
        (id, wall, source): (u64, WallTime, String),
        settings: SettingsEntries,
        mut on_progress: impl FnMut(u64),
    ) -> Result<Summary, BackupError> {
        let (placement, shards) = match self.standalone {
            Some(state) => {
                (ShardMap::new(1), SalvagedShards::from([(state.shard(), (state.clone(), state.clock()))]))
            }
            None => self
                .members
                .merge(self.format_time, &mut self.warnings)
                .map_err(BackupError::Unsalvageable)?,
        };
        if shards.values().any(|(state, _)| state.is_restoring()) {
            self.warnings.push(
                "A restore into these nodes was not finished, so they hold only part of that backup."
                    .to_owned(),
            );
        }
        if shards.values().any(|(state, _)| state.sessions().any(|record| is_node(&record.client_id))) {
            self.warnings.push(super::create::FEDERATED.to_owned());
        }
        let mut rebuilt = rebuild_sessions(&shards);
        if !rebuilt.is_empty() {
            self.warnings.push(format!(
                "{} sessions were rebuilt from their queues, because their own records are missing. They have no \
                 owner, will or expiry, and may lack subscriptions.",
                rebuilt.len()
            ));
        }
        let mut writer = BackupWriter::new(
            out,
            BackupHeader {
                id,
                created_at: wall,
                shards: placement.shards(),
                key_levels: placement.key_levels(),
                source,
            },
            settings,
        )?;
        let mut sealed = SegmentReader::new(disks);
        for part in [ExportPart::Sessions, ExportPart::Messages] {
            for (state, clock) in shards.values() {
                // The nodes' downtime counts towards message expiry, but not towards session expiry.
                let time = match part {
                    ExportPart::Sessions => state.time(),
                    ExportPart::Messages => clock.time_at_start(state.time(), wall),
                };
                let (mut exporter, mut is_last) = (state.export(part, time, wall), false);
                while !is_last {
                    let mut records;
                    (records, is_last) =
                        exporter.next_chunk(|offset| sealed.lookup(state.segments(), offset));
                    // Skip an exported session if a rebuilt one, which is newer, has the same client
                    // identifier.
                    records.retain(|record| !matches!(record, Record::Session(old) if rebuilt.contains_key(&old.client_id)));
                    writer.write_records(records)?;
                    on_progress(writer.bytes());
                }
            }
            for session in std::mem::take(&mut rebuilt).into_values() {
                writer.write_records(vec![Record::Session(Box::new(session))])?;
            }
        }
        self.warnings.extend(sealed.warning());
        Ok(writer.finish(self.warnings)?)
    }
}

/// Rebuilds the durable sessions that have a queue in some shard, but whose home shard is missing or
/// too stale to know them.
fn rebuild_sessions(shards: &SalvagedShards) -> BTreeMap<ByteString, SessionBackup> {
    let is_unknown =
        |key: SessionId| shards.get(&key.shard()).is_none_or(|(home, _)| key >= home.next_session());
    let mut by_key: BTreeMap<SessionId, SessionBackup> = BTreeMap::new();
    let session_states = shards.values().flat_map(|(state, _)| state.session_states());
    for (key, session_state) in session_states.filter(|(key, _)| is_unknown(*key)) {
        let session = by_key.entry(key).or_insert_with(|| SessionBackup {
            key,
            client_id: session_state.client_id.clone(),
            owner: None,
            expiry_s: NEVER_S,
            expires_in_ms: None,
            will: None,
            subscriptions: Vec::new(),
            read_rules: None,
            exchanges: Qos2Exchanges::default(),
        });
        session
            .subscriptions
            .extend(session_state.routes.iter().map(|(filter, options)| (filter.clone(), *options)));
    }
    // Skip sessions with only shared subscriptions: they may be clean sessions, which are not backed up.
    by_key.retain(|_, session| session.subscriptions.iter().any(|(filter, _)| filter.share().is_none()));
    let sessions = by_key.into_values().map(|mut session| {
        session.subscriptions.sort_by(|one, other| one.0.cmp(&other.0));
        session.subscriptions.dedup_by(|one, other| one.0 == other.0);
        (session.client_id.clone(), session)
    });
    sessions.collect_btree()
}
