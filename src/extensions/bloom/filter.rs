//! Adds items to a filter, and looks them up.

use super::bitmap::Bitmap;
use crate::collections::hyperloglog::murmur_with_seed;
use crate::collections::pack::allocated;
use crate::collections::{Cursor, Relocate};
use smallvec::SmallVec;
use std::f64::consts::LN_2;

/// Maximum size of all bitmaps of a filter: enough for a billion items at an error rate of 0.1 %.
pub(crate) const BYTES_MAX: usize = 2 << 30;
/// Maximum number of layers, and of the bits that an item sets in one. Each layer halves the error rate and so needs
/// one more bit, and a double cannot be halved more often.
pub(super) const LAYERS_MAX: usize = 1075;

/// The options of a filter, as RedisBloom numbers them.
const UNROUNDED: u32 = 1;
pub(super) const HASH_64: u32 = 4;
const FIXED: u32 = 8;
const USUAL_OPTIONS: u32 = UNROUNDED | HASH_64;

const SEED: u64 = 0xc6a4_a793_5bd1_e995;
/// The square of ln 2, with as many digits as RedisBloom uses. More digits would give other bytes in DUMP.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

/// The parameters of a new filter.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) capacity: u64,
    pub(crate) error_rate: f64,
    /// Each layer has this many times the capacity of the one before.
    pub(crate) expansion: u32,
    /// The filter refuses further items instead of growing.
    pub(crate) is_fixed: bool,
}

impl Default for Shape {
    fn default() -> Self {
        Shape { capacity: 100, error_rate: 0.01, expansion: 2, is_fixed: false }
    }
}

/// Why a filter takes no further item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Full {
    Fixed,
    /// A further layer would exceed a limit.
    TooLarge,
}

#[derive(Clone)]
pub(crate) struct Layer {
    pub(crate) capacity: u64,
    pub(crate) items: u64,
    pub(crate) error_rate: f64,
    /// The number of bits that an item sets.
    pub(crate) probes: u32,
    pub(super) bits_per_item: f64,
    /// If not 0, only the first 2 ^ `exponent` bits are used.
    pub(super) exponent: u8,
    pub(super) bitmap: Bitmap,
}

/// The two hashes from which the bits of an item follow.
#[derive(Clone, Copy)]
struct Hashes {
    start: u64,
    stride: u64,
}

impl Hashes {
    fn of(item: &[u8]) -> Self {
        let start = murmur_with_seed(item, SEED);
        Hashes { start, stride: murmur_with_seed(item, start) }
    }
}

impl Layer {
    fn new(capacity: u64, error_rate: f64, bytes_max: usize) -> Result<Self, Full> {
        let bits_per_item = -error_rate.ln() / LN_2_SQUARED;
        let bytes = ((capacity as f64 * bits_per_item) as u64).max(1).div_ceil(64) * 8;
        if capacity == 0 || bytes > bytes_max as u64 {
            return Err(Full::TooLarge);
        }
        let (probes, bitmap) = ((LN_2 * bits_per_item).ceil() as u32, Bitmap::new(bytes as usize));
        Ok(Layer { capacity, items: 0, error_rate, probes, bits_per_item, exponent: 0, bitmap })
    }

    /// Returns the layer that follows this one.
    fn next(&self, expansion: u32, bytes_max: usize) -> Result<Self, Full> {
        Layer::new(self.capacity.saturating_mul(expansion.into()), self.error_rate / 2.0, bytes_max)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bitmap.len()
    }

    fn bits_of(&self, hashes: Hashes) -> impl Iterator<Item = u64> + use<> {
        let bits = if self.exponent == 0 { self.bytes() as u64 * 8 } else { 1 << self.exponent };
        let position = move |probe| hashes.start.wrapping_add(hashes.stride.wrapping_mul(probe));
        (0..u64::from(self.probes)).map(move |probe| position(probe) % bits)
    }
}

#[derive(Clone)]
pub(crate) struct Filter {
    pub(super) options: u32,
    pub(super) expansion: u32,
    /// At least one. Items are added to the last.
    pub(super) layers: SmallVec<Layer, 1>,
}

impl Filter {
    pub(crate) fn new(shape: Shape) -> Result<Self, Full> {
        let is_fixed = shape.is_fixed || shape.expansion == 0;
        // The error rates of all layers add up to twice that of the first.
        let error_rate = if is_fixed { shape.error_rate } else { shape.error_rate / 2.0 };
        Ok(Filter {
            options: if is_fixed { USUAL_OPTIONS | FIXED } else { USUAL_OPTIONS },
            expansion: shape.expansion,
            layers: [Layer::new(shape.capacity, error_rate, BYTES_MAX)?].into(),
        })
    }

    pub(crate) fn layers(&self) -> &[Layer] {
        &self.layers
    }

    pub(crate) fn items(&self) -> u64 {
        self.layers.iter().map(|layer| layer.items).sum()
    }

    /// Returns the factor by which layers grow, unless the filter is fixed.
    pub(crate) fn expansion(&self) -> Option<u32> {
        (self.options & FIXED == 0).then_some(self.expansion)
    }

    pub(crate) fn bitmap_bytes(&self) -> usize {
        self.layers.iter().map(Layer::bytes).sum()
    }

    pub(super) fn memory(&self) -> usize {
        let list = if self.layers.spilled() { size_of_val(&self.layers[..]) } else { 0 };
        allocated(list) + self.layers.iter().map(|layer| layer.bitmap.heap_bytes()).sum::<usize>()
    }

    pub(crate) fn contains(&self, item: &[u8]) -> bool {
        self.has(Hashes::of(item))
    }

    fn has(&self, hashes: Hashes) -> bool {
        let mut newest_first = self.layers.iter().rev();
        newest_first.any(|layer| layer.bits_of(hashes).all(|bit| layer.bitmap.is_set(bit)))
    }

    /// Adds an item. Returns false if the filter seems to have it already.
    pub(crate) fn add(&mut self, item: &[u8]) -> Result<bool, Full> {
        let hashes = Hashes::of(item);
        if self.has(hashes) {
            return Ok(false);
        }
        if self.room() == 0 {
            self.grow()?;
        }
        if let Some(layer) = self.layers.last_mut() {
            layer.bits_of(hashes).for_each(|bit| layer.bitmap.set(bit));
            layer.items += 1;
        }
        Ok(true)
    }

    /// Returns how many more items fit without a further layer.
    fn room(&self) -> u64 {
        self.layers.last().map_or(0, |layer| layer.capacity.saturating_sub(layer.items))
    }

    fn grow(&mut self) -> Result<(), Full> {
        let expansion = self.expansion().ok_or(Full::Fixed)?;
        let last = self.layers.last().filter(|_| self.layers.len() < LAYERS_MAX);
        let layer = last.ok_or(Full::TooLarge)?.next(expansion, BYTES_MAX - self.bitmap_bytes())?;
        self.layers.reserve_exact(1);
        self.layers.push(layer);
        Ok(())
    }

    /// Returns the most memory that adding these items can take.
    pub(crate) fn growth<'i>(&self, items: impl ExactSizeIterator<Item = &'i [u8]>) -> usize {
        let mut room = self.room();
        if items.len() as u64 <= room || self.expansion().is_none() {
            return 0;
        }
        let new = items.filter(|item| !self.contains(item)).count() as u64;
        if new <= room {
            return 0;
        }
        let mut grown = self.clone();
        while room < new && grown.grow().is_ok() {
            room += grown.room();
        }
        grown.memory() - self.memory()
    }
}

impl Relocate for Filter {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.each(self.layers.len(), &mut |cursor, at| self.layers[at].bitmap.relocate(cursor));
    }
}
