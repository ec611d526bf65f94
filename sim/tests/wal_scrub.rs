//! Scrubbing of an open WAL. Recovery is the oracle: the scrub must report all damage that would fail the next
//! start or lose a durable record, and a rewrite must repair it.

use crate::support::wal::{OPTIONS, WalModel, append, image, open, put, sync};
use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{ScrubState, Wal};
use sim::disk::SimDisk;

/// Runs `scrub` to the end of its pass, and returns the damaged files.
fn finish_pass(wal: &mut Wal<SimDisk>, scrub: &mut ScrubState) -> Vec<String> {
    while wal.scrub(scrub, &mut |_| {}).is_some() {}
    scrub.damaged().keys().cloned().collect()
}

fn index(rng: &mut Rng, len: usize) -> usize {
    usize::try_from(rng.below(len as u64)).unwrap()
}

fn take_snapshot(wal: &mut Wal<SimDisk>, model: &WalModel) {
    wal.store_snapshot(&model.snapshot(model.last())).unwrap();
}

/// An open WAL after a random workload, in which scrub steps are interleaved with the writes.
fn used_wal(rng: &mut Rng, scrub: &mut ScrubState) -> (SimDisk, Wal<SimDisk>, WalModel) {
    let (disk, mut model) = (SimDisk::new(rng.fork("disk")), WalModel::default());
    let mut wal = open(&disk, &mut model).unwrap();
    for _ in 0..rng.between(1, 40) {
        match rng.below(12) {
            0 => take_snapshot(&mut wal, &model),
            1 => wal.attest().unwrap(),
            2 => wal.prepare().unwrap(),
            3..=5 => sync(&mut wal, &mut model),
            _ => append(&mut wal, &mut model, 1 + index(rng, 4), index(rng, 900)),
        }
        for _ in 0..rng.below(4) {
            wal.scrub(scrub, &mut |_| {});
            assert!(scrub.damaged().is_empty(), "a false alarm: {:?}", scrub.damaged());
        }
    }
    sync(&mut wal, &mut model);
    assert!(finish_pass(&mut wal, scrub).is_empty());
    (disk, wal, model)
}

/// Whether a start on a copy of `disk` recovers the whole log from its newest snapshot.
fn recovers_fully(disk: &SimDisk, model: &WalModel) -> bool {
    let copy = SimDisk::new(Rng::from_seed(0));
    image(disk).iter().for_each(|(name, content)| put(&copy, name, content));
    Wal::open(copy, OPTIONS)
        .is_ok_and(|(wal, _)| wal.last_lsn().0 == model.last() && wal.report().unreadable.is_empty())
}

/// Rewrites the log while appends continue. A snapshot from before the rewrite may be stored first.
fn rewrite(wal: &mut Wal<SimDisk>, model: &mut WalModel, scrub: &ScrubState, rng: &mut Rng) {
    wal.begin_rewrite(scrub).unwrap();
    if model.last() > 1 && rng.chance(1, 3) {
        wal.store_snapshot(&model.snapshot(model.last() - 1)).unwrap();
    }
    append(wal, model, 1 + index(rng, 8), 700);
    let snapshot = model.snapshot(model.last());
    append(wal, model, index(rng, 8), 700);
    wal.store_snapshot(&snapshot).unwrap();
    sync(wal, model);
}

#[test]
fn a_rewrite_replaces_all_files_durably() {
    for seed in 0..100 {
        let (rng, scrub) = (&mut Rng::from_seed(seed), &mut ScrubState::default());
        let (mut disk, mut wal, mut model) = used_wal(rng, scrub);
        image(&disk).keys().for_each(|name| disk.remove(name).unwrap());
        assert!(!finish_pass(&mut wal, scrub).is_empty());
        rewrite(&mut wal, &mut model, scrub, rng);
        disk.power_loss(rng);
        open(&disk, &mut model).unwrap();
    }
}

#[test]
fn all_damage_that_harms_the_next_start_is_reported_and_repaired() {
    let (mut harmful, mut harmless) = (0, 0);
    for seed in 0..600 {
        let (rng, scrub) = (&mut Rng::from_seed(seed), &mut ScrubState::default());
        let (mut disk, mut wal, mut model) = used_wal(rng, scrub);
        let files = Vec::from_iter(image(&disk));
        let (name, mut content) = files[index(rng, files.len())].clone();
        // Half of the damage is near the start of a file, where the header and the first frames are.
        let reach = if rng.chance(1, 2) { content.len().min(700) } else { content.len() };
        let at = index(rng, reach);
        match rng.below(8) {
            0 => disk.remove(&name).unwrap(),
            1 => put(&disk, &name, &content[..at]),
            _ => {
                content[at] ^= 1 << rng.below(8);
                put(&disk, &name, &content);
            }
        }
        let (damaged, before) = (finish_pass(&mut wal, scrub), image(&disk));
        if recovers_fully(&disk, &model) {
            harmless += usize::from(damaged.is_empty());
            assert!(damaged.iter().all(|reported| *reported == name), "seed {seed}: {damaged:?}");
        } else {
            harmful += 1;
            assert_eq!(damaged, [name], "seed {seed}: {:?}", scrub.damaged());
        }
        assert_eq!(image(&disk), before, "a scrub writes nothing");
        if !damaged.is_empty() {
            rewrite(&mut wal, &mut model, scrub, rng);
            assert!(finish_pass(&mut wal, scrub).is_empty() && recovers_fully(&disk, &model), "seed {seed}");
        }
    }
    assert!(harmful > 100 && harmless > 100, "{harmful} harmful and {harmless} harmless cases");
}

#[test]
fn a_record_that_exceeds_a_step_is_verified_whole() {
    let (disk, mut model, scrub) =
        (SimDisk::new(Rng::from_seed(1)), WalModel::default(), &mut ScrubState::default());
    let mut wal = open(&disk, &mut model).unwrap();
    append(&mut wal, &mut model, 1, 1 << 20);
    sync(&mut wal, &mut model);
    assert!(finish_pass(&mut wal, scrub).is_empty());
    let (name, mut content) = image(&disk).pop_last().unwrap();
    content[1 << 20] ^= 1;
    put(&disk, &name, &content);
    assert_eq!(finish_pass(&mut wal, scrub), [name]);
}

#[test]
fn damage_ends_when_a_snapshot_covers_it() {
    let (disk, mut model, scrub) =
        (SimDisk::new(Rng::from_seed(1)), WalModel::default(), &mut ScrubState::default());
    let mut wal = open(&disk, &mut model).unwrap();
    append(&mut wal, &mut model, 20, 300);
    sync(&mut wal, &mut model);
    let (name, mut content) = image(&disk).pop_first().unwrap();
    content[600] ^= 1;
    put(&disk, &name, &content);
    assert_eq!(finish_pass(&mut wal, scrub), [name]);
    take_snapshot(&mut wal, &model);
    assert!(finish_pass(&mut wal, scrub).is_empty() && recovers_fully(&disk, &model));
}
