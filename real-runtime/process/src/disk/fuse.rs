//! Serves a [`BlockDevice`] as a FUSE file system whose root is a regular file. The messages are those of
//! `<linux/fuse.h>`, version 7.31.

use super::CAPACITY_BYTES;
use super::device::BlockDevice;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read as _, Write as _};

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

const BIG_WRITES: u32 = 1 << 5;
/// Disables the page cache of the file, which would hide requests from the device.
const FOPEN_DIRECT_IO: u32 = 1;

const IN_HEADER_BYTES: usize = 40;
const OUT_HEADER_BYTES: usize = 16;
/// The size of `fuse_write_in`, which precedes the data.
const WRITE_IN_BYTES: usize = 40;
const WRITE_BYTES_MAX: u32 = 128 << 10;

/// Answers the requests on `channel` one by one, until the file system is unmounted.
pub(super) fn serve(mut channel: File, device: &BlockDevice) -> io::Result<()> {
    let mut buffer = vec![0; IN_HEADER_BYTES + WRITE_IN_BYTES + WRITE_BYTES_MAX as usize];
    loop {
        let answered = channel.read(&mut buffer).and_then(|length| {
            answer(&buffer[..length], device)?.map_or(Ok(()), |reply| channel.write_all(&reply))
        });
        let Err(error) = answered else { continue };
        match Errno::from_io_error(&error) {
            // The file system was unmounted before or during the read.
            Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(()),
            // A signal has interrupted the read, or the kernel has withdrawn the request.
            Some(Errno::INTR | Errno::NOENT) => {}
            _ => return Err(error),
        }
    }
}

/// Executes a request, and returns its reply if it has one.
fn answer(request: &[u8], device: &BlockDevice) -> io::Result<Option<Vec<u8>>> {
    let (header, body) = request.split_at(IN_HEADER_BYTES);
    // `fuse_read_in` and `fuse_write_in` begin alike.
    let offset = || u64::from_ne_bytes(field(body, 8));
    let size = || u32::from_ne_bytes(field(body, 16));
    let mut error = 0;
    let out = match u32::from_ne_bytes(field(header, 4)) {
        INIT => encode(&[], &[7, 31, 0, BIG_WRITES, 0, WRITE_BYTES_MAX, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        // The attributes never expire. They have the inode number, the size, the mode and one link.
        GETATTR => encode(
            &[u32::MAX.into(), 0, 1, CAPACITY_BYTES, 0, 0, 0, 0],
            &[0, 0, 0, 0o100_600, 1, 0, 0, 0, 0, 0],
        ),
        OPEN => encode(&[0], &[FOPEN_DIRECT_IO, 0]),
        READ => device.read(offset(), size() as usize)?,
        WRITE => {
            device.write(offset(), &body[WRITE_IN_BYTES..]);
            encode(&[], &[size(), 0])
        }
        FSYNC => device.flush().map(|()| Vec::new())?,
        FORGET | BATCH_FORGET | INTERRUPT => return Ok(None),
        _ => {
            error = -Errno::NOSYS.raw_os_error();
            Vec::new()
        }
    };
    let length = (OUT_HEADER_BYTES + out.len()) as u32;
    let unique = &header[8..16];
    Ok(Some([&length.to_ne_bytes()[..], &error.to_ne_bytes()[..], unique, &out[..]].concat()))
}

fn field<const BYTES: usize>(message: &[u8], offset: usize) -> [u8; BYTES] {
    *message[offset..].first_chunk().expect("the kernel sends whole requests")
}

/// Encodes a struct whose 64-bit fields precede its 32-bit fields.
fn encode(wide: &[u64], narrow: &[u32]) -> Vec<u8> {
    let wide = wide.iter().flat_map(|field| field.to_ne_bytes());
    wide.chain(narrow.iter().flat_map(|field| field.to_ne_bytes())).collect()
}
