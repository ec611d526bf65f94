//! Tests the fault model of the simulated disk: lost writes, torn writes, bit rot and errors.

use super::*;
fn disk() -> Disk {
    Disk::new(Rng::from_seed(1))
}

/// The distinct states of `disk` after power losses with many seeds, in sorted order.
fn outcomes<T: Ord>(disk: &Disk, look: impl Fn(&Disk) -> T) -> Vec<T> {
    let left = (0..300).map(|seed| {
        let disk = disk.copy();
        disk.power_loss(&mut Rng::from_seed(seed));
        look(&disk)
    });
    left.collect::<BTreeSet<T>>().into_iter().collect()
}

#[test]
fn synced_data_survives_every_power_loss() {
    let disk = disk();
    disk.create("a", 2000).unwrap();
    disk.write_at("a", 100, &[7; 1500]).unwrap();
    disk.sync("a").unwrap();
    disk.sync_dir().unwrap();
    let whole = disk.read_at("a", 0, 2000).unwrap();
    assert_eq!(outcomes(&disk, |disk| disk.read_at("a", 0, 2000).unwrap()), [whole]);
}

#[test]
fn sectors_that_are_not_synced_survive_in_any_combination_and_tear() {
    let disk = disk();
    disk.set_crash_model(CrashModel::HARSH);
    disk.create("a", 1024).unwrap();
    disk.write_at("a", 0, &[1; 1024]).unwrap();
    disk.sync("a").unwrap();
    disk.sync_dir().unwrap();
    disk.write_at("a", 0, &[2; 1024]).unwrap();
    let left = outcomes(&disk, |disk| disk.read_at("a", 0, 1024).unwrap());
    for (first, second) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let whole = [[first; 512], [second; 512]].concat();
        assert!(left.contains(&whole), "never seen: {first} {second}");
    }
    for sector in left.iter().flat_map(|content| content.chunks(512)) {
        let new = sector.iter().take_while(|byte| **byte == 2).count();
        assert!(sector[new..].iter().all(|byte| *byte == 1), "a tear leaves new bytes, then old ones");
    }
    assert!(left.iter().any(|content| content[0] == 2 && content[511] == 1), "no sector was ever torn");
}

#[test]
fn unsynced_directory_changes_survive_independently_but_in_order() {
    let disk = disk();
    disk.set_crash_model(CrashModel::HARSH);
    for name in ["a", "x"] {
        disk.create(name, 0).unwrap();
    }
    disk.sync_dir().unwrap();
    disk.rename("a", "b").unwrap();
    disk.rename("b", "c").unwrap();
    disk.remove("x").unwrap();
    let left = outcomes(&disk, |disk| disk.list().unwrap().concat());
    assert_eq!(left, ["a", "ax", "b", "bx", "c", "cx"]);
}

#[test]
fn a_killed_process_loses_nothing() {
    let disk = disk();
    disk.create("a", 10).unwrap();
    disk.write_at("a", 0, b"abc").unwrap();
    disk.crash_after_ops(0);
    assert_eq!(disk.sync("a").unwrap_err().kind, DiskErrorKind::Crashed);
    assert_eq!(disk.list().unwrap_err().kind, DiskErrorKind::Crashed);
    assert!(disk.is_crashed());
    disk.process_crash();
    assert_eq!(disk.read_at("a", 0, 3).unwrap(), b"abc");
}

#[test]
fn a_crash_comes_after_the_counted_calls_and_cuts_a_write() {
    let mut cuts = BTreeSet::new();
    for seed in 0..100 {
        let disk = Disk::new(Rng::from_seed(seed));
        disk.set_crash_model(CrashModel::HARSH);
        disk.create("a", 4).unwrap();
        disk.crash_after_ops(1);
        disk.sync("a").unwrap();
        assert_eq!(disk.write_at("a", 0, &[9; 4]).unwrap_err().kind, DiskErrorKind::Crashed);
        disk.process_crash();
        cuts.insert(disk.read_at("a", 0, 4).unwrap());
    }
    assert_eq!(cuts.len(), 5, "0 to 4 bytes: {cuts:?}");
}

#[test]
fn a_failed_sync_may_mark_unwritten_sectors_clean() {
    let disk = disk();
    disk.create("a", 512 * 64).unwrap();
    disk.sync("a").unwrap();
    disk.sync_dir().unwrap();
    disk.write_at("a", 0, &[1; 512 * 64]).unwrap();
    disk.set_syncs_fail(true);
    assert_eq!(disk.sync("a").unwrap_err().kind, DiskErrorKind::Other);
    disk.set_syncs_fail(false);
    disk.sync("a").unwrap();
    assert_eq!(disk.read_at("a", 0, 512 * 64).unwrap(), vec![1; 512 * 64], "all of it can be read");
    disk.power_loss(&mut Rng::from_seed(3));
    let left = disk.read_at("a", 0, 512 * 64).unwrap();
    let lost = left.chunks(512).filter(|sector| sector[0] == 0).count();
    assert!((5..60).contains(&lost), "lost {lost} of 64 sectors");
}

#[test]
fn a_rewrite_makes_sectors_durable_after_a_failed_sync() {
    let disk = disk();
    disk.create("a", 512 * 64).unwrap();
    disk.write_at("a", 0, &[1; 512 * 64]).unwrap();
    disk.sync_dir().unwrap();
    disk.set_syncs_fail(true);
    disk.sync("a").unwrap_err();
    disk.set_syncs_fail(false);
    disk.write_at("a", 0, &[1; 512 * 64]).unwrap();
    disk.sync("a").unwrap();
    assert_eq!(outcomes(&disk, |disk| disk.read_at("a", 0, 512 * 64).unwrap()), [vec![1; 512 * 64]]);
}

#[test]
fn a_full_disk_refuses_growth_and_nothing_else() {
    let disk = disk();
    disk.set_capacity(Some(1000));
    disk.create("a", 600).unwrap();
    assert_eq!(disk.create("b", 401).unwrap_err().kind, DiskErrorKind::Full);
    assert_eq!(disk.write_at("a", 900, &[1; 200]).unwrap_err().kind, DiskErrorKind::Full);
    disk.write_at("a", 0, &[1; 600]).unwrap();
    disk.write_at("a", 900, &[1; 100]).unwrap();
    assert_eq!(disk.used_bytes(), 1000);
    disk.set_capacity(None);
    disk.create("b", 401).unwrap();
}

#[test]
fn bit_rot_flips_the_given_bits_and_survives_a_restart() {
    let disk = disk();
    disk.create("a", 100).unwrap();
    disk.write_at("a", 0, &[0xf0; 100]).unwrap();
    disk.sync("a").unwrap();
    disk.sync_dir().unwrap();
    assert!(disk.rot("a", 10, 0x01));
    assert!(!disk.rot("a", 100, 0x01), "past the end");
    assert!(!disk.rot("b", 0, 0x01), "no such file");
    disk.power_loss(&mut Rng::from_seed(1));
    assert_eq!(disk.read_at("a", 9, 3).unwrap(), [0xf0, 0xf1, 0xf0]);

    let (name, offset) = disk.rot_random("", &mut Rng::from_seed(1)).unwrap();
    let rotten = disk.read_at(&name, offset, 1).unwrap()[0];
    assert_eq!((rotten ^ if offset == 10 { 0xf1 } else { 0xf0 }).count_ones(), 1);
}

#[test]
fn the_same_seed_gives_the_same_disk() {
    let run = || {
        let disk = disk();
        disk.create("a", 4096).unwrap();
        disk.sync_dir().unwrap();
        disk.write_at("a", 100, &[3; 3000]).unwrap();
        disk.power_loss(&mut Rng::from_seed(5));
        (disk.read_at("a", 0, 4096).unwrap(), disk.counters())
    };
    assert_eq!(run(), run());
}

/// A disk with the durable file `a`.
fn disk_with(content: &[u8]) -> Disk {
    let disk = disk();
    disk.create("a", 0).unwrap();
    disk.write_at("a", 0, content).unwrap();
    disk.lose(&[]);
    disk
}

#[test]
fn a_grown_file_ends_after_a_call_or_at_an_appended_block() {
    let disk = disk_with(&[1; 100]);
    disk.truncate("a", 9_000).unwrap();
    disk.write_at("a", 9_000, &[2; 8_000]).unwrap();
    assert_eq!(outcomes(&disk, |disk| disk.len("a").unwrap()), [100, 9_000, 12_288, 16_384, 17_000]);
    disk.set_crash_model(CrashModel::HARSH);
    assert!(outcomes(&disk, |disk| disk.len("a").unwrap()).len() > 50);
}

#[test]
fn a_truncation_is_atomic_and_old_data_never_mixes_with_later_writes() {
    let disk = disk_with(&[1; 1024]);
    disk.truncate("a", 0).unwrap();
    disk.write_at("a", 0, &[2; 1024]).unwrap();
    let sectors = [[0, 0], [0, 2], [1, 1], [2, 0], [2, 2]];
    let mut expected = vec![Vec::new()];
    expected.extend(sectors.map(|bytes| bytes.map(|byte| [byte; 512]).concat()));
    assert_eq!(outcomes(&disk, |disk| disk.read_at("a", 0, usize::MAX).unwrap()), expected);
}

#[test]
fn by_default_names_survive_in_order_and_a_crash_cuts_a_write_between_pages() {
    let disk = disk_with(b"");
    disk.rename("a", "b").unwrap();
    disk.create("x", 0).unwrap();
    assert_eq!(outcomes(&disk, |disk| disk.list().unwrap().concat()), ["a", "b", "bx"]);
    let lengths = (0..50).map(|_| {
        disk.truncate("x", 0).unwrap();
        disk.crash_after_ops(0);
        disk.write_at("x", 100, &[1; 10_000]).unwrap_err();
        disk.process_crash();
        disk.len("x").unwrap()
    });
    assert_eq!(lengths.collect::<BTreeSet<u64>>(), [0, 4_096, 8_192].into());
}

#[test]
fn an_open_file_follows_its_contents_until_a_crash() {
    use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
    let disk = disk_with(b"old");
    let mut file = File::open(&disk, "a").unwrap();
    disk.rename("a", "b").unwrap();
    disk.remove("b").unwrap();
    disk.sync_dir().unwrap();
    assert_eq!(file.seek(SeekFrom::End(-1)).unwrap(), 2);
    file.write_all(b"ive").unwrap();
    assert_eq!(file.seek(SeekFrom::Current(-6)).unwrap_err().kind(), ErrorKind::InvalidInput);
    file.rewind().unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    assert_eq!(text, "olive");
    assert_eq!(file.read_exact_at(&mut [0; 2], 4).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert_eq!(file.write_all_at(b"x", u64::MAX).unwrap_err().kind(), ErrorKind::FileTooLarge);
    drop(file);
    assert_eq!(disk.used_bytes(), 0);

    assert_eq!(File::open(&disk, "a").unwrap_err().kind(), ErrorKind::NotFound);
    let file = File::create(&disk, "a").unwrap();
    disk.process_crash();
    assert!(file.write_all_at(b"x", 0).is_err() && file.sync_all().is_err() && file.len().is_err());
    assert_eq!(disk.len("a"), Ok(0));
}

/// Recorded seeds of other simulators rely on the draws of the harsh model, for disks that never truncate.
#[test]
fn the_harsh_model_keeps_its_random_draws() {
    let mut hash = 0;
    for seed in 0..200 {
        let (disk, rng) = (Disk::new(Rng::from_seed(seed)), &mut Rng::from_seed(!seed));
        disk.set_crash_model(CrashModel::HARSH);
        for _ in 0..100 {
            let (name, other) = (*rng.pick(&["a", "b", "c"]), *rng.pick(&["a", "b", "c"]));
            let data = vec![rng.below(3) as u8; rng.index(1_500)];
            let result = match rng.below(16) {
                0 | 1 => format!("{:?}", disk.create(name, rng.below(3) * 700)),
                2 => format!("{:?}", disk.rename(name, other)),
                3 => format!("{:?}", disk.remove(name)),
                4 => format!("{:?}", disk.sync_dir()),
                5 | 6 => format!("{:?}", disk.sync(name)),
                7 => format!("{:?}", (disk.power_loss(rng), disk.take_losses())),
                8 => format!("{:?}", disk.crash_after_ops(rng.below(20))),
                9 => format!("{:?}", (disk.process_crash(), disk.set_syncs_fail(rng.chance(1, 3)))),
                10 => format!("{:?}", disk.rot_random("", rng)),
                _ => format!("{:?}", disk.write_at(name, rng.below(3_000), &data)),
            };
            let state = format!("{result} {} {} {}", disk.is_synced(), disk.used_bytes(), rng.next_u64());
            let contents = disk.read_at(name, 0, usize::MAX).unwrap_or_default();
            for byte in state.bytes().chain(contents) {
                hash = crate::rng::mix(hash ^ u64::from(byte));
            }
        }
    }
    assert_eq!(hash, 6_081_713_762_326_528_719);
}
