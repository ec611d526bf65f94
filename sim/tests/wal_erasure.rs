//! The erasure of an open WAL, after which no file has the content of an earlier record or snapshot.

use crate::support::wal::{WalModel, append, image, open, sync};
use broker_core::internal::base::rng::Rng;
use broker_core::wal::Wal;
use bytes::Bytes;
use sim::disk::SimDisk;

const SECRET: &[u8] = b"private";

fn files_with_secret(disk: &SimDisk) -> Vec<String> {
    let files = image(disk).into_iter();
    files
        .filter(|(_, bytes)| bytes.windows(SECRET.len()).any(|it| it == SECRET))
        .map(|(name, _)| name)
        .collect()
}

fn store_secret_snapshot(wal: &mut Wal<SimDisk>, model: &WalModel) {
    let mut snapshot = model.snapshot(model.last());
    snapshot.chunks.push(Bytes::from_static(SECRET));
    wal.store_snapshot(&snapshot).unwrap();
}

/// An open WAL with the secret in its segments, and possibly in snapshots and spares.
fn wal_with_secret(rng: &mut Rng) -> (SimDisk, Wal<SimDisk>, WalModel) {
    let (disk, mut model) = (SimDisk::new(rng.fork("disk")), WalModel::default());
    let mut wal = open(&disk, &mut model).unwrap();
    for _ in 0..rng.between(1, 60) {
        if model.last() > 0 && rng.chance(1, 8) {
            store_secret_snapshot(&mut wal, &model);
        }
        let mut record = model.record(0);
        record.body = SECRET.repeat(100).into();
        *model.bodies.last_mut().unwrap() = record.body.clone();
        wal.append(&[record]).unwrap();
    }
    (disk, wal, model)
}

#[test]
fn an_erasure_leaves_no_earlier_content_in_segments_spares_or_snapshots() {
    for seed in 0..100 {
        let rng = &mut Rng::from_seed(seed);
        let (disk, mut wal, mut model) = wal_with_secret(rng);
        wal.request_erasure();
        assert_eq!([(); 2].map(|()| wal.poll_erasure().unwrap()), [true, false]);
        if rng.chance(1, 2) {
            store_secret_snapshot(&mut wal, &model);
            assert!(wal.poll_erasure().unwrap(), "that snapshot may be older than the request");
        }
        append(&mut wal, &mut model, usize::try_from(rng.between(1, 12)).unwrap(), 700);
        wal.store_snapshot(&model.snapshot(model.last())).unwrap();
        assert!(!wal.poll_erasure().unwrap());
        sync(&mut wal, &mut model);
        disk.power_loss(rng);
        assert_eq!(files_with_secret(&disk), [""; 0], "seed {seed}");
        open(&disk, &mut model).unwrap();
    }
}

#[test]
fn an_erasure_changes_no_file_until_a_full_disk_has_space() {
    let (disk, mut wal, mut model) = wal_with_secret(&mut Rng::from_seed(0));
    disk.set_capacity(Some(disk.used_bytes()));
    wal.refresh_free_space();
    let before = image(&disk);
    wal.request_erasure();
    assert!(!wal.poll_erasure().unwrap());
    assert_eq!(image(&disk), before);

    disk.set_capacity(Some(1 << 20));
    wal.prepare().unwrap();
    assert!(wal.poll_erasure().unwrap());
    append(&mut wal, &mut model, 1, 0);
    wal.store_snapshot(&model.snapshot(model.last())).unwrap();
    assert_eq!(files_with_secret(&disk), [""; 0]);
}
