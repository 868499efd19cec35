//! The stored forms of a filter: the fields of an RDB file, and a header followed by the bitmaps, which BF.SCANDUMP and
//! the journal use.
//!
//! The header consists of little-endian numbers, with these sizes in bytes: items (8), layers (4), options (4) and
//! expansion (4); then for each layer its bytes (8), bits (8), items (8), error rate (8), bits per item (8), probes (4),
//! capacity (8) and exponent (1).

use super::bitmap::Bitmap;
use super::filter::{BYTES_MAX, Filter, HASH_64, LAYERS_MAX, Layer};
use crate::extensions::interface::{
    Assembler, Extension, ExtensionType, Field, FieldWriter, LoadError,
};
use bytes::{Buf, BufMut, TryGetError};

pub(crate) static TYPE: ExtensionType = ExtensionType {
    number: 1,
    name: "MBbloom--",
    module: "bf",
    module_files: &["redisbloom.so", "libvalkey_bloom.so"],
    prefix: "bf",
    category: "bloom",
    rdb_version: 4,
    load,
    assemble: || Box::new(Arriving::default()),
    unpack: None,
};

/// No real layer has more items, and the sums of all layers cannot overflow.
const ITEMS_MAX: u64 = 1 << 48;
const TOO_OLD: LoadError = LoadError::Unsupported("a Bloom filter with 32-bit hashes");

impl From<TryGetError> for LoadError {
    fn from(_: TryGetError) -> Self {
        LoadError::Invalid
    }
}

fn ensure(is_valid: bool) -> Result<(), LoadError> {
    if is_valid { Ok(()) } else { Err(LoadError::Invalid) }
}

fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T, LoadError> {
    T::try_from(number).map_err(|_| LoadError::Invalid)
}

/// A place in the bitmaps of a filter.
struct Position {
    layer: usize,
    offset: usize,
    /// The bytes from there to the end of the layer.
    left: usize,
}

impl Filter {
    /// Returns a filter whose layers are still to be added.
    fn without_layers(options: u32, expansion: u32, layers: u64) -> Result<Self, LoadError> {
        ensure(options < 16 && (1..=LAYERS_MAX as u64).contains(&layers))?;
        if options & HASH_64 == 0 {
            return Err(TOO_OLD);
        }
        Ok(Filter {
            options,
            expansion,
            layers: smallvec::SmallVec::with_capacity(layers as usize),
        })
    }

    /// Returns the empty bitmap for a further stored layer.
    fn next_bitmap(&self, bytes: u64, bits: u64) -> Result<Bitmap, LoadError> {
        ensure(bytes > 0 && bytes.checked_mul(8) == Some(bits))?;
        if bytes > (BYTES_MAX - self.bitmap_bytes()) as u64 {
            return Err(LoadError::Unsupported("a Bloom filter of more than 2 GiB"));
        }
        Ok(Bitmap::new(bytes as usize))
    }

    fn push_checked(&mut self, layer: Layer) -> Result<(), LoadError> {
        ensure(layer.error_rate > 0.0 && layer.error_rate < 1.0)?;
        ensure((1..=LAYERS_MAX).contains(&(layer.probes as usize)))?;
        ensure(u32::from(layer.exponent) <= (layer.bytes() as u64 * 8).ilog2())?;
        ensure(layer.capacity.max(layer.items) <= ITEMS_MAX)?;
        self.layers.push(layer);
        Ok(())
    }

    pub(crate) fn write_header(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.items());
        out.put_u32_le(self.layers.len() as u32);
        out.put_u32_le(self.options);
        out.put_u32_le(self.expansion);
        for layer in &self.layers {
            out.put_u64_le(layer.bytes() as u64);
            out.put_u64_le(layer.bytes() as u64 * 8);
            out.put_u64_le(layer.items);
            out.put_f64_le(layer.error_rate);
            out.put_f64_le(layer.bits_per_item);
            out.put_u32_le(layer.probes);
            out.put_u64_le(layer.capacity);
            out.put_u8(layer.exponent);
        }
    }

    /// Consumes a header. Returns its filter, in which no bit is set yet.
    pub(crate) fn read_header(input: &mut &[u8]) -> Result<Self, LoadError> {
        let (items, layers) = (input.try_get_u64_le()?, input.try_get_u32_le()?);
        let (options, expansion) = (input.try_get_u32_le()?, input.try_get_u32_le()?);
        let mut filter = Filter::without_layers(options, expansion, layers.into())?;
        for _ in 0..layers {
            filter.push_checked(Layer {
                bitmap: filter.next_bitmap(input.try_get_u64_le()?, input.try_get_u64_le()?)?,
                items: input.try_get_u64_le()?,
                error_rate: input.try_get_f64_le()?,
                bits_per_item: input.try_get_f64_le()?,
                probes: input.try_get_u32_le()?,
                capacity: input.try_get_u64_le()?,
                exponent: input.try_get_u8()?,
            })?;
        }
        ensure(filter.items() == items).map(|()| filter)
    }

    /// Finds the byte at an offset into all bitmaps.
    fn position(&self, mut offset: usize) -> Option<Position> {
        for (layer, bytes) in self.layers.iter().map(Layer::bytes).enumerate() {
            if offset < bytes {
                return Some(Position { layer, offset, left: bytes - offset });
            }
            offset -= bytes;
        }
        None
    }

    /// Appends at most `most` bytes of the bitmaps from an offset on, up to the end of a layer. Returns their number.
    pub(crate) fn read_chunk(&self, offset: usize, most: usize, out: &mut Vec<u8>) -> usize {
        let Some(Position { layer, offset, left }) = self.position(offset) else { return 0 };
        self.layers[layer].bitmap.read(offset, left.min(most), |page| out.extend_from_slice(page));
        left.min(most)
    }

    /// Overwrites the bitmaps from an offset on. Changes nothing if the chunk does not fit.
    pub(crate) fn write_chunk(&mut self, mut at: usize, mut chunk: &[u8]) -> Result<(), LoadError> {
        ensure(at.saturating_add(chunk.len()) <= self.bitmap_bytes())?;
        while !chunk.is_empty()
            && let Some(Position { layer, offset, left }) = self.position(at)
        {
            let (now, later) = chunk.split_at(left.min(chunk.len()));
            self.layers[layer].bitmap.write(offset, now);
            (at, chunk) = (at + now.len(), later);
        }
        Ok(())
    }
}

impl Extension for Filter {
    fn extension_type(&self) -> &'static ExtensionType {
        &TYPE
    }

    fn heap_bytes(&self) -> usize {
        self.memory()
    }

    fn elements(&self) -> usize {
        self.items() as usize
    }

    fn copy(&self) -> Box<dyn Extension> {
        Box::new(self.clone())
    }

    fn write_portion(&self, out: &mut Vec<u8>, cursor: &mut u64, bytes: usize) -> bool {
        let (mut at, total) = (*cursor as usize, self.bitmap_bytes());
        if at == 0 {
            self.write_header(out);
        }
        let end = at.saturating_add(bytes).min(total);
        while at < end {
            at += self.read_chunk(at, end - at, out);
        }
        *cursor = end as u64;
        end < total
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        out.unsigned(self.items());
        out.unsigned(self.layers.len() as u64);
        out.unsigned(self.options.into());
        out.unsigned(self.expansion.into());
        for layer in &self.layers {
            out.unsigned(layer.capacity);
            out.double(layer.error_rate);
            out.unsigned(layer.probes.into());
            out.double(layer.bits_per_item);
            out.unsigned(layer.bytes() as u64 * 8);
            out.unsigned(layer.exponent.into());
            out.begin_string(layer.bytes());
            layer.bitmap.read(0, layer.bytes(), |page| out.append(page));
            out.unsigned(layer.items);
        }
    }

    fn free_slice(&mut self) -> bool {
        if self.layers.last_mut().is_some_and(|layer| !layer.bitmap.free_slice()) {
            self.layers.pop();
        }
        !self.layers.is_empty()
    }
}

fn load(version: u16, fields: &[Field<'_>]) -> Result<Box<dyn Extension>, LoadError> {
    use Field::{Double, String, Unsigned};
    match version {
        0 | 1 => return Err(TOO_OLD),
        2..=4 => {}
        _ => return Err(LoadError::Unsupported("a Bloom filter in an encoding after version 4")),
    }
    let [Unsigned(_items), Unsigned(count), Unsigned(options), rest @ ..] = fields else {
        return Err(LoadError::Invalid);
    };
    let (expansion, layers) = match rest {
        [Unsigned(expansion), layers @ ..] if version == 4 => (narrow(*expansion)?, layers),
        layers => (2, layers),
    };
    let mut filter = Filter::without_layers(narrow(*options)?, expansion, *count)?;
    ensure(layers.len() as u64 == count * 8)?;
    for layer in layers.chunks(8) {
        let &[
            Unsigned(capacity),
            Double(error_rate),
            Unsigned(probes),
            Double(bits_per_item),
            Unsigned(bits),
            Unsigned(exponent),
            String(ref bytes),
            Unsigned(items),
        ] = layer
        else {
            return Err(LoadError::Invalid);
        };
        let mut bitmap = filter.next_bitmap(bytes.len() as u64, bits)?;
        bitmap.write(0, bytes);
        let (probes, exponent) = (narrow(probes)?, narrow(exponent)?);
        let layer = Layer { capacity, items, error_rate, probes, bits_per_item, exponent, bitmap };
        filter.push_checked(layer)?;
    }
    Ok(Box::new(filter))
}

/// A filter whose portions are arriving. The first one begins with the whole header.
#[derive(Default)]
struct Arriving {
    filter: Option<Filter>,
    /// The bytes of the bitmaps so far.
    filled: usize,
}

impl Assembler for Arriving {
    fn add(&mut self, mut portion: &[u8]) -> Result<(), LoadError> {
        let filter = match &mut self.filter {
            Some(filter) => filter,
            none => none.insert(Filter::read_header(&mut portion)?),
        };
        filter.write_chunk(self.filled, portion)?;
        self.filled += portion.len();
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.filled
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn Extension>, LoadError> {
        let whole = self.filter.filter(|filter| filter.bitmap_bytes() == self.filled);
        Ok(Box::new(whole.ok_or(LoadError::Invalid)?))
    }
}
