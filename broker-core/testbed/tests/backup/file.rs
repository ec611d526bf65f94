//! The detection of damaged backups, and the stability of the format.

use super::restore::{assert_is_populated, populated};
use broker_core::internal::backup::{BackupError, verify};
use quorate_testbed::prelude::*;

#[test]
fn every_truncation_and_every_changed_byte_is_refused() {
    let file = populated(THREE).backup();
    assert_eq!(verify(&file[..], drop).expect("intact").bytes, file.len() as u64);
    for at in 1..file.len() {
        assert!(matches!(verify(&file[..at], drop), Err(BackupError::Truncated)), "cut at {at}");
        let mut changed = file.clone();
        changed[at] ^= 0x10;
        let result = verify(&changed[..], drop);
        assert!(matches!(result, Err(BackupError::Damaged { .. } | BackupError::NotABackup)), "byte {at}");
    }
    assert!(matches!(verify(&[&file[..], b"\n"].concat()[..], drop), Err(BackupError::Damaged { .. })));
}

#[test]
fn unusable_file_changes_nothing() {
    let file = populated(SINGLE).backup();
    let mut newer = file.clone();
    assert_eq!(file[8], 3);
    newer[8] = 4;
    let crc = crc32c::crc32c(&newer[..12]);
    newer[12..16].copy_from_slice(&crc.to_le_bytes());
    let mut target = Testbed::new(THREE);
    assert!(matches!(target.restore(&newer), Err(BackupError::NewerFormat(4))));
    assert!(matches!(target.restore(&file[..file.len() - 1]), Err(BackupError::Truncated)));
    assert!(matches!(target.restore(b""), Err(BackupError::NotABackup)));
    assert!(!target.restore(&file).expect("the target is still empty").is_resumed);
    assert_is_populated(&mut target);
}

/// Without annotations, formats 2 and 3 differ only in the preamble.
#[test]
fn file_of_format_2_is_restored() {
    let mut file = populated(SINGLE).backup();
    file[8] = 2;
    let crc = crc32c::crc32c(&file[..12]);
    file[12..16].copy_from_slice(&crc.to_le_bytes());
    let mut target = Testbed::new(SINGLE);
    target.restore(&file).expect("the file is intact");
    assert_is_populated(&mut target);
}

/// The file is the backup of `populated(THREE)` in format 1. It must never change.
#[test]
fn file_of_format_1_is_restored() {
    let mut target = Testbed::new(SINGLE);
    target.restore(include_bytes!("../../../tests/formats/backup-1.bin")).expect("the file is intact");
    assert_is_populated(&mut target);
}
