//! Clones of collections are independent, count their memory exactly, and copy little.

use super::*;
use crate::collections::Object;
use crate::collections::samples::{KINDS, add, change, contents, filled};

/// Returns the bytes of pages, segments and runs that `run` copies.
fn copied(run: impl FnOnce()) -> usize {
    let before = COPIED.get();
    run();
    COPIED.get() - before
}

/// Frees an object in slices. Returns the bytes that it still counts.
fn free(mut object: Object) -> usize {
    while object.free_slice() {}
    object.heap_bytes()
}

/// Each is compared with a collection that had the same changes, but was never cloned.
#[test]
fn a_clone_and_its_original_change_independently() {
    for kind in KINDS {
        let mut original = filled(kind, 20_000, 0);
        (0..300).for_each(|seed| change(&mut original, seed));
        let (mut clone, frozen) = (original.clone(), original.as_ref().to_object());
        for seed in 1000..2000 {
            change(&mut original, seed);
            change(&mut clone, seed + 1000);
        }
        for (object, seeds) in [(original, 1000..2000), (frozen, 0..0), (clone, 2000..3000)] {
            let mut alone = filled(kind, 20_000, 0);
            assert_eq!(copied(|| (0..300).chain(seeds).for_each(|it| change(&mut alone, it))), 0);
            assert!(contents(&object) == contents(&alone), "{kind:?}");
            assert_eq!(object.heap_bytes(), alone.heap_bytes(), "{kind:?}");
            assert_eq!(free(object), free(alone), "{kind:?}");
        }
    }
}

#[test]
fn cloning_and_freeing_copy_no_page_and_a_write_copies_few() {
    for kind in KINDS {
        for (len, size) in [(30_000, 200), (300, 50_000)] {
            let mut original = filled(kind, len, size);
            let bytes = copied(|| _ = free(original.clone()));
            assert!(bytes < 1000, "{kind:?}: {bytes} bytes");
            let clone = original.clone();
            let bytes = copied(|| add(&mut original, len + 1, 0));
            assert!(bytes < clone.heap_bytes() / 7, "{kind:?}: {bytes} bytes");
            assert_eq!(copied(|| _ = free(original)), 0, "{kind:?}");
            assert_eq!(copied(|| _ = free(clone)), 0, "{kind:?}");
        }
    }
}

#[test]
fn a_page_counts_its_memory_at_every_size() {
    let (mut page, mut heap) = (Page::default(), 0);
    for len in [1, COPIED_MAX, COPIED_MAX + 1, 70_000, COPIED_MAX, 70_000, 0] {
        let (clone, before) = (page.clone(), page.to_vec());
        assert_eq!(clone.heap_bytes(), heap);
        page.edit(&mut heap, |bytes| *bytes = vec![len as u8; len]);
        assert_eq!(heap, allocated(len) + if len > COPIED_MAX { 32 } else { 0 });
        assert_eq!((page.len(), &*clone), (len, &*before));
    }
    assert_eq!(size_of::<Page>(), size_of::<Vec<u8>>());
}
