//! Compressed values, and the zstd dictionaries that they refer to.

use crate::store::content::TypeByte;
use crate::store::value::ValueRef;
use crate::store::value::ValueType;
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict};

/// Level 3 saves 3 to 8 % more, for a third more time and four times the memory of each dictionary.
const LEVEL: i32 = 1;
/// Every frame begins with it, so it is not stored.
const MAGIC: [u8; 4] = zstd_safe::MAGICNUMBER.to_le_bytes();
/// The longest header of a frame, in bytes.
const HEADER_BYTES_MAX: usize = 18;
/// Number of bytes that [`looks_random`] compares.
const COMPARED_BYTES: usize = 64;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::default();
    /// With a buffer for the whole frame.
    static DECOMPRESSOR: RefCell<(DCtx<'static>, Vec<u8>)> = RefCell::default();
}

/// The memory of a store's dictionaries. Each of them has a reference to it.
pub(in crate::store) type Footprint = Arc<AtomicUsize>;

/// A part of a [`Footprint`], until it is dropped.
struct Share(Footprint, usize);

impl Share {
    fn new(footprint: &Footprint, bytes: usize) -> Self {
        footprint.fetch_add(bytes, Relaxed);
        Share(footprint.clone(), bytes)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// What is needed to decompress values. It has pieces of other values, and is freed with the last one that needs it.
pub(in crate::store) struct Dictionary {
    tables: DDict<'static>,
    /// Values are to leave it.
    is_retired: AtomicBool,
    _share: Share,
}

impl Dictionary {
    pub(in crate::store) fn is_retired(&self) -> bool {
        self.is_retired.load(Relaxed)
    }

    pub(in crate::store) fn retire(&self) {
        self.is_retired.store(true, Relaxed);
    }
}

/// What is needed to compress values with a dictionary.
pub(in crate::store) struct Encoder {
    pub(in crate::store) dictionary: Arc<Dictionary>,
    tables: CDict<'static>,
    /// The bytes of the values that it was given, and what remained of them.
    given: AtomicUsize,
    remaining: AtomicUsize,
    _share: Share,
}

impl Encoder {
    pub(in crate::store) fn new(content: &[u8], footprint: &Footprint) -> Option<Arc<Self>> {
        let (tables, encoding) = (DDict::try_create(content)?, CDict::try_create(content, LEVEL)?);
        let _share = Share::new(footprint, tables.sizeof());
        Some(Arc::new(Encoder {
            dictionary: Arc::new(Dictionary { tables, is_retired: AtomicBool::new(false), _share }),
            _share: Share::new(footprint, encoding.sizeof()),
            tables: encoding,
            given: AtomicUsize::new(0),
            remaining: AtomicUsize::new(0),
        }))
    }

    /// Returns the one with an empty dictionary, which is never retired.
    pub(in crate::store) fn empty() -> Option<&'static Arc<Self>> {
        static EMPTY: LazyLock<Option<Arc<Encoder>>> =
            LazyLock::new(|| Encoder::new(&[], &Footprint::default()));
        EMPTY.as_ref()
    }

    /// Takes samples as a dictionary, up to so many bytes. That takes microseconds, and saves four fifths of what a
    /// trained one does.
    pub(in crate::store) fn untrained<'a>(
        samples: impl Iterator<Item = &'a [u8]>,
        bytes: usize,
        footprint: &Footprint,
    ) -> Option<Arc<Self>> {
        // With this byte in front, zstd cannot take a user's value for a trained dictionary.
        let content = [0].into_iter().chain(samples.flatten().copied());
        Encoder::new(&content.take(bytes).collect::<Vec<u8>>(), footprint)
    }

    /// Trains the content of a dictionary of up to so many bytes, in about 0.1 s. Returns `None` if the samples are too
    /// few.
    pub(in crate::store) fn train(samples: &[&[u8]], bytes: usize) -> Option<Vec<u8>> {
        let mut content = zstd::dict::from_samples(samples, bytes).ok()?;
        // Without an id (RFC 8878, section 5), frames do not name their dictionary.
        content.get_mut(4..8)?.fill(0);
        Some(content)
    }

    /// Returns the frame of a value, whether or not that is shorter.
    pub(in crate::store) fn frame(&self, value: &[u8]) -> Option<Vec<u8>> {
        let mut frame = Vec::with_capacity(zstd_safe::compress_bound(value.len()));
        let compress = |it: &mut CCtx<'_>| it.compress_using_cdict(&mut frame, value, &self.tables);
        COMPRESSOR.with_borrow_mut(compress).ok()?;
        frame.drain(..MAGIC.len());
        Some(frame)
    }

    /// Returns the frame of a value, if that saves an eighth. Less is not worth the time of each read.
    pub(in crate::store) fn shrink(&self, value: &[u8]) -> Option<Vec<u8>> {
        let frame = self.frame(value).filter(|it| it.len() + 2 <= value.len() - value.len() / 8);
        self.given.fetch_add(value.len(), Relaxed);
        self.remaining.fetch_add(frame.as_ref().map_or(value.len(), Vec::len), Relaxed);
        frame
    }

    /// Returns how many bytes it was given since the last call of [`Encoder::take_ratio`].
    pub(in crate::store) fn given(&self) -> usize {
        self.given.load(Relaxed)
    }

    /// Returns by which factor these have shrunk.
    pub(in crate::store) fn take_ratio(&self) -> f64 {
        let [given, remaining] = [&self.given, &self.remaining].map(|it| it.swap(0, Relaxed));
        given.max(1) as f64 / remaining.max(1) as f64
    }

    /// Returns by which factor some values shrink.
    pub(in crate::store) fn measure<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> f64 {
        self.take_ratio();
        values.for_each(|value| drop(self.shrink(value)));
        self.take_ratio()
    }
}

/// Returns whether a value looks compressed or encrypted already. Of 64 bytes, text has up to 40 different ones, and
/// such a value about 57.
pub(in crate::store) fn looks_random(value: &[u8]) -> bool {
    let (mut seen, count) = ([0u64; 4], value.len().min(COMPARED_BYTES));
    for byte in value.iter().step_by((value.len() / COMPARED_BYTES).max(1)).take(count) {
        seen[usize::from(byte / 64)] |= 1 << (byte % 64);
    }
    seen.iter().map(|bits| bits.count_ones() as usize).sum::<usize>() * 4 >= count * 3
}

/// A compressed string or packed collection in the store.
#[derive(Clone, Copy)]
pub(crate) struct CompressedRef<'a> {
    /// The type byte that it has when it is decompressed.
    pub(in crate::store) what: TypeByte,
    pub(in crate::store) dictionary: &'a Arc<Dictionary>,
    pub(in crate::store) frame: &'a [u8],
}

impl CompressedRef<'_> {
    pub(in crate::store) fn kind(self) -> ValueType {
        self.what.kind()
    }

    /// Returns the number of bytes that it has when it is decompressed.
    pub(in crate::store) fn len(self) -> usize {
        let (mut header, len) = ([0; HEADER_BYTES_MAX], HEADER_BYTES_MAX - MAGIC.len());
        let start = &self.frame[..self.frame.len().min(len)];
        header[..MAGIC.len()].copy_from_slice(&MAGIC);
        header[MAGIC.len()..][..start.len()].copy_from_slice(start);
        match zstd_safe::get_frame_content_size(&header) {
            Ok(Some(len)) => len as usize,
            _ => unreachable!("the store has written the frame"),
        }
    }

    /// Replaces the content of a buffer by the decompressed bytes.
    pub(in crate::store) fn decompress(self, buffer: &mut Vec<u8>) {
        buffer.clear();
        buffer.reserve_exact(self.len());
        DECOMPRESSOR.with_borrow_mut(|(context, frame)| {
            frame.clear();
            frame.extend_from_slice(&MAGIC);
            frame.extend_from_slice(self.frame);
            let done = context.decompress_using_ddict(buffer, frame, &self.dictionary.tables);
            assert!(done.is_ok(), "the store has written the frame");
        });
    }

    pub(crate) fn to_owned(self) -> Compressed {
        let CompressedRef { what, dictionary, frame } = self;
        Compressed { what, dictionary: dictionary.clone(), frame: frame.to_vec() }
    }
}

/// The same outside the store.
#[derive(Clone)]
pub(crate) struct Compressed {
    pub(in crate::store) what: TypeByte,
    pub(in crate::store) dictionary: Arc<Dictionary>,
    pub(in crate::store) frame: Vec<u8>,
}

impl Compressed {
    pub(in crate::store) fn as_ref(&self) -> CompressedRef<'_> {
        CompressedRef { what: self.what, dictionary: &self.dictionary, frame: &self.frame }
    }

    /// Decompresses it into a buffer.
    pub(crate) fn open<'a>(&self, buffer: &'a mut Vec<u8>) -> ValueRef<'a> {
        self.as_ref().decompress(buffer);
        self.what.value(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_begins_like_a_dictionary_is_taken_as_content() {
        let value = [&zstd_safe::MAGIC_DICTIONARY.to_le_bytes()[..], &[0xFF; 300]].concat();
        let footprint = Footprint::default();
        let encoder = Encoder::untrained([&value[..]].into_iter(), 1000, &footprint).unwrap();
        let (dictionary, frame) = (encoder.dictionary.clone(), encoder.shrink(&value).unwrap());
        drop(encoder);
        let compressed = Compressed { what: TypeByte(0), dictionary, frame };
        assert_eq!(*compressed.open(&mut Vec::new()).string().unwrap(), *value);
        assert!(footprint.load(Relaxed) > 0);
        drop(compressed);
        assert_eq!(footprint.load(Relaxed), 0);
    }

    #[test]
    fn random_bytes_are_told_from_text() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut missed = 0;
        for len in 48..2000 {
            let bytes: Vec<u8> = (0..len).map(|_| random.u8(..)).collect();
            missed += usize::from(!looks_random(&bytes));
            let text: Vec<u8> = (0..len).map(|_| random.lowercase() as u8).collect();
            assert!(!looks_random(&text));
        }
        assert!(missed < 5, "{missed}");
    }
}
