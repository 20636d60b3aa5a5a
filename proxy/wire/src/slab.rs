//! A per-thread pool of I/O buffers (slabs). A connection holds one only while it contains data, so
//! an idle connection uses no buffer and a busy one does not allocate.

use bytes::BytesMut;
use std::cell::RefCell;

/// Size of a slab in bytes.
pub(crate) const SLAB_LENGTH: usize = 16 * 1024;
/// A buffer that has grown beyond this many bytes is freed instead of pooled.
const POOLED_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of pooled slabs per thread.
const POOLED_MAX: usize = 64;

thread_local! {
    static KEPT: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer with capacity for [`SLAB_LENGTH`] bytes.
pub(crate) fn take() -> BytesMut {
    let kept = KEPT.with_borrow_mut(Vec::pop);
    kept.unwrap_or_else(|| BytesMut::with_capacity(SLAB_LENGTH))
}

/// Clears a buffer and returns it to the pool, unless its memory is still shared.
pub(crate) fn give_back(mut slab: BytesMut) {
    if slab.capacity() == 0 {
        return;
    }
    slab.clear();
    if !slab.try_reclaim(SLAB_LENGTH) || slab.capacity() > POOLED_BYTES_MAX {
        return;
    }
    KEPT.with_borrow_mut(|kept| {
        if kept.len() < POOLED_MAX {
            kept.push(slab);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;

    #[test]
    fn a_used_slab_comes_back_whole_and_a_shared_one_does_not() {
        let mut slab = take();
        let place = slab.as_ptr();
        slab.extend_from_slice(&[1; SLAB_LENGTH]);
        slab.advance(SLAB_LENGTH - 1);
        give_back(slab);
        let mut again = take();
        assert_eq!(again.as_ptr(), place);
        assert!(again.is_empty() && again.capacity() >= SLAB_LENGTH);
        again.extend_from_slice(b"kept");
        let shared = again.split().freeze();
        give_back(again);
        assert_ne!(take().as_ptr(), place);
        assert_eq!(&shared[..], b"kept");
    }

    #[test]
    fn a_large_buffer_is_not_kept() {
        give_back(BytesMut::with_capacity(POOLED_BYTES_MAX + 1));
        assert!(take().capacity() <= POOLED_BYTES_MAX);
    }
}
