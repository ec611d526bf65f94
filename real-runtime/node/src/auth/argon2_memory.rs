//! Argon2's working memory, 19 MiB per hash by default. It is reused while hashes overlap, and returned
//! to the operating system when the last one ends.

use argon2::{Argon2, Block, Error};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Minimum capacity of a buffer. glibc adapts its `mmap` threshold up to 32 MiB, and keeps smaller freed
/// buffers in each thread's arena. The surplus is never touched, so it costs only address space.
const CAPACITY_BLOCKS_MIN: usize = (33 << 20) / Block::SIZE;

static POOL: Mutex<BufferPool> = Mutex::new(BufferPool { in_use: 0, spare: Vec::new() });

struct BufferPool {
    in_use: usize,
    spare: Vec<Vec<Block>>,
}

/// A buffer that returns to the pool when dropped.
struct PooledBuffer(Vec<Block>);

/// Hashes `password` into `output`.
pub(super) fn hash_into(
    argon2: &Argon2<'_>,
    password: &[u8],
    salt: &[u8],
    output: &mut [u8],
) -> Result<(), Error> {
    let count = argon2.params().block_count();
    let PooledBuffer(blocks) = &mut PooledBuffer::take();
    if blocks.len() < count {
        // Allocate fallibly: the hash's parameters may demand more memory than is available.
        blocks
            .try_reserve_exact(count.max(CAPACITY_BLOCKS_MIN) - blocks.len())
            .map_err(|_| Error::OutOfMemory)?;
        blocks.resize(count, Block::new());
    }
    argon2.hash_password_into_with_memory(password, salt, output, &mut blocks[..count])
}

impl PooledBuffer {
    fn take() -> Self {
        let mut pool = pool();
        pool.in_use += 1;
        PooledBuffer(pool.spare.pop().unwrap_or_default())
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut pool = pool();
        pool.in_use -= 1;
        match pool.in_use {
            0 => pool.spare.clear(),
            _ => pool.spare.push(std::mem::take(&mut self.0)),
        }
    }
}

fn pool() -> MutexGuard<'static, BufferPool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}
