//! Fuzzes our parsers with mutated input: peer frames, data on disk, and configuration files. MQTT packets
//! have their own fuzzer in `codec/packet_fuzz.rs`. No input may cause a panic, or memory use that is out of
//! proportion to its size.
//!
//! `cargo test` runs a fixed number of inputs, the same each time. `ci/fuzz SECONDS [SEED]` runs new
//! ones.

use broker_core::FeatureLevel;
use broker_core::ids::{Lsn, NodeId};
use broker_core::internal::architecture::ownership::describe_frame;
use broker_core::internal::backup::{self, mosquitto};
use broker_core::internal::base::rng::Rng;
use broker_core::internal::replication::{NodeLog, local};
use broker_core::internal::shard::ShardState;
use broker_core::membership::ShardMap;
use broker_core::time::WallTime;
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{DataDirId, Recovered, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use quorate_common::config::{ConfigSource, template};
use quorate_node::peer::admin_protocol;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::peer::frames::FrameSplitter;
use real_runtime::Passwords;
use real_runtime::internal::commands::import_acl::convert;
use real_runtime::internal::commands::import_mosquitto;
use sim::disk::SimDisk;
use std::collections::BTreeMap;
use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tests::sources::{files_in, root};

/// How many inputs `cargo test` gives to each parser.
const INPUTS: u64 = 3_000;
/// The address space limit of the parsing process. An allocation for an unchecked length field exceeds it.
const ADDRESS_SPACE_KIB: u64 = 4 << 20;
/// The environment variable that marks the parsing process.
const INSIDE: &str = "QUORATE_PARSER_FUZZ";

const LAB: &str = "# who may do what\nlisten = [\"127.0.0.1:1883\"]\nallow_anonymous = true\n\
    [[acl]]\nuser = \"sensor-*\"\naccess = \"allow\"\naction = \"publish\"\nfilter = \"sensors/%u/#\"\n\
    [limits]\nqueue_messages_max = 1_000\n[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"127.0.0.1:7001\"\n\
    members = [{ node = 1, address = \"127.0.0.1:7001\" }]\nduring_partition = { publish = \"refuse\" }\n";
const PASSWORDS: &str = "# users\nbob:$7$101$a+ay5v6FsZHXpS8N$fjgTqmXxL7qPoZWCi/ANy3QmIQQ/5aDPKn858gnHbHRpEM28uEn4dM9GdtFEq/E6MKa4WtpPpZ7fS0SrVgcuUQ==\n\
    carol:$6$PdCs/Zj+uNslmrSk$LtoWlYWjJzRJB/sa2QLkjg+OFvT8NnKXLvMvY70pU5QIHqiAuOfBoWQgfDav7UpIbbxRzx3LeUIMngI3dFuG7g==\n\
    alice:$argon2id$v=19$m=19456,t=2,p=1$c29tZXNhbHRzYWx0$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\n";
const ACCESS: &str = "# mosquitto\ntopic read $SYS/#\nuser alice\ntopic readwrite lab/+/x\ntopic deny lab/secret\n\
    pattern write devices/%c/%u\n";
const MOSQUITTO_CONF: [&str; 2] = [
    "# lab\nper_listener_settings true\nport 1883\nallow_anonymous true\nlistener 9001 127.0.0.1\n\
     protocol websockets\npassword_file /passwd\nacl_file acl\nmax_connections -1\nmessage_size_limit 9000\n\
     max_queued_bytes 100\npersistent_client_expiration 2w\npersistence true\ninclude_dir /\n",
    "connection up\naddress localhost ::1:8883\nclientid a\nusername b\npassword c\nrestart_timeout 1 9\n\
     topic # both 2 x/ \"\"\ntopic \"\" in 1 a b\nbridge_protocol_version mqttv50\nkeepalive_interval 9\n",
];

#[test]
fn nearly_valid_input_breaks_no_parser() {
    if std::env::var_os(INSIDE).is_some() {
        return ParserFuzzer::new().run();
    }
    let own = std::env::current_exe().expect("the test knows its executable");
    let command = format!("ulimit -v {ADDRESS_SPACE_KIB} && exec \"$0\" \"$@\"");
    let test = "parser_fuzz::nearly_valid_input_breaks_no_parser";
    let ended = Command::new("sh")
        .args(["-c", &command])
        .arg(own)
        .args([test, "--exact", "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("a shell");
    let (stdout, stderr) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{stdout}{stderr}");
    println!("{stdout}");
}

/// Runs a parser, and returns whether it accepts the input.
type ParserFn = fn(&[Bytes], &Path) -> bool;

struct FuzzTarget {
    name: &'static str,
    corpus: Vec<Vec<Bytes>>,
    parse: ParserFn,
}

struct ParserFuzzer {
    seed: u64,
    end: Option<Instant>,
    folder: tempfile::TempDir,
    targets: Vec<FuzzTarget>,
}

impl ParserFuzzer {
    fn new() -> Self {
        let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
        let kept = kept();
        let of = |kinds: &[&str]| {
            kinds.iter().flat_map(|kind| kept.get(*kind).expect("a known kind").clone()).collect::<Vec<_>>()
        };
        let text = |texts: &[&str]| texts.iter().map(|text| vec![Bytes::from((*text).to_owned())]).collect();
        let target = |name, corpus, parse| FuzzTarget { name, corpus, parse };
        let targets = vec![
            target("frames of members", of(&["Frame", "Wire"]), |input, _| {
                describe_frame(&input[0]).is_some()
            }),
            target("frames of operators", of(&["Question", "Answer"]), operators_frame),
            target("entries of a shard", of(&["Entry"]), |input, _| {
                let is_accepted = local::check_entry(FeatureLevel::NEWEST, &input[0]).is_ok();
                assert!(
                    !is_accepted || local::decode_entry(&input[0]).is_ok(),
                    "the entry passes validation but cannot be decoded"
                );
                is_accepted
            }),
            target("snapshots of a shard", of(&["ShardState"]), |input, _| {
                let restored =
                    || [1, 16].map(|shards| ShardState::restore(input, ShardMap::new(shards)).is_ok());
                ShardState::check_snapshot(FeatureLevel::NEWEST, input).is_ok() && restored().contains(&true)
            }),
            target("snapshots of a member", of(&["NodeSnapshot"]), |input, _| {
                let snapshot = Some(Snapshot { upto: Lsn(9), chunks: input.to_vec() });
                NodeLog::open(&Recovered { snapshot, records: Vec::new() }).is_ok()
            }),
            target("records of a member", of(&["Body"]), |input, _| {
                let record = WalRecord { lsn: Lsn(1), body: input[0].clone() };
                NodeLog::open(&Recovered { snapshot: None, records: vec![record] }).is_ok()
            }),
            target("files of the log", vec![log_file()], read_log),
            target("configurations", text(&[&template(), LAB]), |input, folder| {
                ConfigSource::read(&written(folder, &input[0])).is_ok_and(|source| source.checked().is_ok())
            }),
            target("password files", text(&[PASSWORDS]), |input, folder| {
                let read = Passwords::read(&written(folder, &input[0]));
                read.is_ok_and(|passwords| !passwords.contains_user("nobody"))
            }),
            target("access files of mosquitto", text(&[ACCESS]), |input, _| {
                str::from_utf8(&input[0]).is_ok_and(|text| convert(text).is_ok())
            }),
            target("configurations of mosquitto", text(&MOSQUITTO_CONF), |input, folder| {
                import_mosquitto::convert(&written(folder, &input[0]), folder).is_ok()
            }),
            target("databases of mosquitto", mosquitto_databases(), convert_database),
        ];
        let folder = tempfile::tempdir().expect("a temporary folder");
        // The files that `MOSQUITTO_CONF` names.
        for (name, text) in [("passwd", PASSWORDS), ("acl", ACCESS)] {
            fs::write(folder.path().join(name), text).expect("writable");
        }
        ParserFuzzer {
            seed: setting("QUORATE_FUZZ_SEED").unwrap_or(1),
            end: setting("QUORATE_FUZZ_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds)),
            folder,
            targets,
        }
    }

    fn run(&self) {
        let mut rng = Rng::from_seed(self.seed).fork("parsers");
        let mut accepted = vec![0_u64; self.targets.len()];
        let mut inputs = 0;
        for FuzzTarget { name, corpus, parse } in &self.targets {
            let is_valid = corpus.iter().any(|input| parse(input, self.folder.path()));
            assert!(is_valid, "{name}: the parser accepts no valid input");
        }
        while self.end.map_or(inputs < INPUTS, |end| Instant::now() < end) {
            for (target, accepted) in self.targets.iter().zip(&mut accepted) {
                let input = mutant(&target.corpus, &mut rng);
                let report_on_panic = PanicReporter { target: target.name, input: &input };
                let is_accepted = (target.parse)(&input, self.folder.path());
                drop(report_on_panic);
                *accepted += u64::from(is_accepted);
            }
            inputs += 1;
        }
        println!("seed {}: {inputs} inputs for each parser", self.seed);
        for (target, accepted) in self.targets.iter().zip(accepted) {
            println!("{:>8} accepted: {}", accepted, target.name);
            // If all or no mutants are accepted, the fuzzer does not exercise the parser.
            assert!((1..inputs).contains(&accepted), "{}: {accepted} of {inputs} accepted", target.name);
        }
    }
}

/// The stored sample encodings of each type from `broker-core/tests/formats`, for all versions.
fn kept() -> BTreeMap<String, Vec<Vec<Bytes>>> {
    let mut kinds: BTreeMap<String, Vec<Vec<Bytes>>> = BTreeMap::new();
    let later = (2..=FeatureLevel::NEWEST.number()).map(|level| format!("level-{level}.txt"));
    for file in ["9b8caab.txt".to_owned()].into_iter().chain(later) {
        let text =
            fs::read_to_string(root().join("broker-core/tests/formats").join(file)).expect("the file exists");
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let mut parts = line.splitn(4, '\t');
            let (Some(kind), _, Some(hex)) = (parts.next(), parts.next(), parts.next()) else {
                panic!("{line}")
            };
            let chunks = hex.split(',').map(|hex| {
                let digits = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
                digits.collect::<Result<Bytes, _>>().expect("hexadecimal")
            });
            kinds.entry(kind.to_owned()).or_default().push(chunks.collect());
        }
    }
    kinds
}

fn mosquitto_databases() -> Vec<Vec<Bytes>> {
    let files = files_in(&root().join("tests/tests/mosquitto/databases"), "db");
    files.iter().map(|path| vec![fs::read(path).expect("readable").into()]).collect()
}

/// Every database that is accepted must give a valid backup.
fn convert_database(input: &[Bytes], _: &Path) -> bool {
    let Ok(database) = mosquitto::Database::parse(input[0].clone()) else { return false };
    let options = mosquitto::ConversionOptions {
        id: 1,
        now: WallTime::from_millis(1),
        bridges: &BTreeMap::new(),
        keeps_owners: true,
        may_publish: &mut |_, _, _| true,
    };
    let mut file = Vec::new();
    let summary = mosquitto::write_backup(&database, options, Cursor::new(&mut file)).expect("in memory");
    assert_eq!(backup::verify(&file[..], drop).expect("a valid backup"), summary);
    true
}

fn operators_frame(input: &[Bytes], _: &Path) -> bool {
    let mut frames = Vec::new();
    let split = FrameSplitter::default().push(input[0].clone(), |frame| frames.push(frame));
    let is_known = |frame: &Bytes| {
        admin_protocol::decode::<AdminRequest>(frame).is_some()
            || admin_protocol::decode::<AdminResponse>(frame).is_some()
    };
    split.is_ok() && !frames.is_empty() && frames.iter().all(is_known)
}

const OPTIONS: WalOptions = WalOptions { node: NodeId(1), data_id: DataDirId(7), segment_bytes: 4_096 };

/// The first file of a log with some records.
fn log_file() -> Vec<Bytes> {
    let disk = SimDisk::new(Rng::from_seed(1));
    let (mut wal, _) = Wal::open(disk.clone(), OPTIONS).expect("an empty disk opens");
    let records =
        (1..9).map(|lsn| WalRecord { lsn: Lsn(lsn), body: Bytes::from(vec![lsn as u8; 40 * lsn as usize]) });
    wal.append(&records.collect::<Vec<_>>()).expect("the disk has space");
    wal.sync().expect("a disk that works");
    let mut disk = disk;
    let name = disk.list().expect("a disk that works").remove(0);
    vec![Bytes::from(disk.read_at(&name, 0, 1 << 20).expect("a disk that works"))]
}

fn read_log(input: &[Bytes], _: &Path) -> bool {
    let mut disk = SimDisk::new(Rng::from_seed(1));
    let name = "wal-0000000000000001";
    disk.create(name, input[0].len() as u64).expect("an empty disk");
    disk.write_at(name, 0, &input[0]).expect("a disk that works");
    Wal::read(disk, OPTIONS).is_ok()
}

fn written(folder: &Path, bytes: &[u8]) -> PathBuf {
    let path = folder.join("file");
    // Remove the file first, because truncating an existing file would make ext4 flush it.
    if path.exists() {
        fs::remove_file(&path).expect("removable");
    }
    fs::write(&path, bytes).expect("writable");
    path
}

/// An input of the corpus with up to four mutations.
fn mutant(corpus: &[Vec<Bytes>], rng: &mut Rng) -> Vec<Bytes> {
    let mut input = rng.pick(corpus).clone();
    for _ in 0..rng.between(1, 4) {
        let chunk = rng.below(input.len() as u64) as usize;
        let other = rng.pick(corpus);
        let other = rng.pick(other).clone();
        input[chunk] = Bytes::from(mutate_once(input[chunk].to_vec(), &other, rng));
    }
    input
}

fn mutate_once(mut bytes: Vec<u8>, other: &[u8], rng: &mut Rng) -> Vec<u8> {
    /// Oversized numbers, string and line terminators, and invalid UTF-8.
    const TELLING: [&[u8]; 12] = [
        &[0xFF; 4],
        &[0xFF, 0xFF, 0xFF, 0xFF, 0x0F],
        &[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x01],
        &[0x80, 0x00],
        &[0],
        &[0x7F],
        b"\n",
        b"\"",
        b"#",
        b"[",
        b"$",
        b"\xEF\xBB\xBF",
    ];
    let at = rng.below(bytes.len() as u64 + 1) as usize;
    let upto = (at + rng.between(1, 12) as usize).min(bytes.len());
    match rng.below(6) {
        0 => bytes.truncate(at),
        1 => drop(bytes.drain(at..upto)),
        2 => drop(bytes.splice(at..at, rng.pick(&TELLING).iter().copied())),
        3 => drop(bytes.splice(at..upto, rng.pick(&TELLING).iter().copied())),
        4 => {
            let from = rng.below(other.len() as u64 + 1) as usize;
            let piece = other[from..].iter().take(rng.between(1, 40) as usize);
            drop(bytes.splice(at..upto, piece.copied()));
        }
        _ => bytes[at..upto].iter_mut().take(1).for_each(|byte| *byte ^= 1 << rng.below(8)),
    }
    bytes
}

/// Prints the current input after a panic.
struct PanicReporter<'a> {
    target: &'static str,
    input: &'a [Bytes],
}

impl Drop for PanicReporter<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}: {:?}", self.target, self.input);
        }
    }
}
