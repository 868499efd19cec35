//! HyperLogLog: estimates the number of distinct elements to within 1 %, in 12 KB at most.
//!
//! The hash of an element selects one of 16,384 registers, and the number of zero bits that follow gives its rank. A
//! register keeps the highest rank it has seen, which grows with the number of elements.
//!
//! The strings equal those of redis-server, byte for byte, so that they can be moved between servers of both kinds. A
//! header of 16 bytes has `HYLL`, the form, three unused bytes, and the last estimate in 8 bytes, little-endian; its
//! highest bit says that it is out of date. The registers follow: *dense* ones have 6 bits each
//! (`hyperloglog/dense.rs`), *sparse* ones are runs of equal ones (`hyperloglog/sparse.rs`).

mod dense;
mod sparse;
#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::ops::Range;

const REGISTERS: usize = 1 << REGISTER_BITS;
/// Bits of the hash that select a register. The zeros are counted in the others.
const REGISTER_BITS: u32 = 14;
/// The highest rank of a register.
const RANK_MAX: usize = (u64::BITS - REGISTER_BITS + 1) as usize;
const HEADER: usize = 16;
const DENSE_LEN: usize = HEADER + REGISTERS * 6 / 8;
const MAGIC: &[u8] = b"HYLL";
const FORM: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const ESTIMATE: Range<usize> = 8..HEADER;
/// In the last byte of an estimate that is out of date.
const STALE: u8 = 0x80;

/// The registers of a string are inconsistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

/// The register and rank of an element.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    register: usize,
    /// The position of the first set bit, from 1 on.
    rank: u8,
}

impl Mark {
    /// Returns the mark of an element.
    pub(crate) fn of(element: &[u8]) -> Self {
        let hash = murmur(element);
        // The bit above those of the hash always ends the zeros.
        let rest = hash >> REGISTER_BITS | 1 << (u64::BITS - REGISTER_BITS);
        Mark { register: hash as usize % REGISTERS, rank: rest.trailing_zeros() as u8 + 1 }
    }
}

/// Returns the hash that Redis uses for this: the 64-bit version of MurmurHash2.
fn murmur(bytes: &[u8]) -> u64 {
    murmur_with_seed(bytes, 0xadc8_3b19)
}

/// Returns MurmurHash64A, which Bloom filters use too.
#[inline]
pub(crate) fn murmur_with_seed(bytes: &[u8], seed: u64) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SHIFT: u32 = 47;
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let word = u64::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = (hash ^ (word ^ word >> SHIFT).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |last, &byte| last << 8 | u64::from(byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> SHIFT).wrapping_mul(FACTOR);
    hash ^ hash >> SHIFT
}

/// A reference to a HyperLogLog.
#[derive(Clone, Copy)]
pub(crate) struct SketchRef<'a>(&'a [u8]);

impl<'a> SketchRef<'a> {
    /// Returns the string as a HyperLogLog, if it is one.
    pub(crate) fn of(bytes: &'a [u8]) -> Option<Self> {
        let has_length = match *bytes.get(FORM)? {
            DENSE => bytes.len() == DENSE_LEN,
            SPARSE => bytes.len() >= HEADER,
            _ => false,
        };
        (has_length && bytes.starts_with(MAGIC)).then_some(SketchRef(bytes))
    }

    /// Returns whether its registers are dense.
    pub(crate) fn is_dense(self) -> bool {
        self.0[FORM] == DENSE
    }

    /// Returns the last estimate, unless it is out of date.
    pub(crate) fn last_estimate(self) -> Option<u64> {
        let estimate = self.0[ESTIMATE].iter().rev().fold(0, |all, &b| all << 8 | u64::from(b));
        (self.0[HEADER - 1] & STALE == 0).then_some(estimate)
    }

    /// Returns the estimated number of distinct elements.
    ///
    /// # Errors
    ///
    /// The HyperLogLog is damaged.
    pub(crate) fn estimate(self) -> Result<u64, Damaged> {
        if self.is_dense() {
            let mut registers = Registers::new();
            return registers.merge(self).map(|()| registers.estimate());
        }
        let mut counts = [0; 64];
        self.each_run(|registers, rank| counts[usize::from(rank)] += registers.len())?;
        Ok(estimate(&counts))
    }

    /// Returns whether adding this mark would change the registers.
    ///
    /// # Errors
    ///
    /// The HyperLogLog is damaged.
    pub(crate) fn grows_by(self, mark: Mark) -> Result<bool, Damaged> {
        let rank = if self.is_dense() {
            dense::rank(&self.0[HEADER..], mark.register)
        } else {
            sparse::find(self.0, mark.register).ok_or(Damaged)?.rank
        };
        Ok(mark.rank > rank)
    }

    /// Returns the runs of its sparse registers as text, if it is sparse.
    pub(crate) fn runs(self) -> Option<String> {
        let mut text = String::new();
        for run in sparse::runs(self.0).filter(|_| !self.is_dense()) {
            let written = match run.rank {
                0 if run.size == 1 => write!(text, "z:{} ", run.registers.len()),
                0 => write!(text, "Z:{} ", run.registers.len()),
                rank => write!(text, "v:{rank},{} ", run.registers.len()),
            };
            written.ok()?;
        }
        text.pop();
        (!self.is_dense()).then_some(text)
    }

    /// Visits all sparse registers, as ranges of equal ones.
    fn each_run(self, mut visit: impl FnMut(Range<usize>, u8)) -> Result<(), Damaged> {
        let mut end = 0;
        for run in sparse::runs(self.0) {
            end = run.registers.end;
            if end > REGISTERS {
                break;
            }
            visit(run.registers, run.rank);
        }
        if end == REGISTERS { Ok(()) } else { Err(Damaged) }
    }
}

/// An owned HyperLogLog.
#[derive(Clone)]
pub(crate) struct Sketch(Vec<u8>);

impl Default for Sketch {
    fn default() -> Self {
        Self::new()
    }
}

impl Sketch {
    /// Returns an empty HyperLogLog.
    pub(crate) fn new() -> Self {
        let mut bytes = [MAGIC, &[0; HEADER - MAGIC.len()]].concat();
        bytes[FORM] = SPARSE;
        bytes[HEADER - 1] = STALE;
        sparse::push(&mut bytes, REGISTERS, 0);
        Sketch(bytes)
    }

    /// Returns a copy.
    pub(crate) fn copy_of(sketch: SketchRef<'_>) -> Self {
        Sketch(sketch.0.to_vec())
    }

    /// Returns a reference to it.
    pub(crate) fn as_ref(&self) -> SketchRef<'_> {
        SketchRef(&self.0)
    }

    /// Returns the string.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Adds the mark of an element. A sparse one that would be longer than `sparse_max` becomes dense. Returns whether
    /// anything has changed.
    ///
    /// # Errors
    ///
    /// The HyperLogLog is damaged.
    pub(crate) fn add(&mut self, mark: Mark, sparse_max: usize) -> Result<bool, Damaged> {
        if !self.as_ref().grows_by(mark)? {
            return Ok(false);
        }
        if self.as_ref().is_dense() || !sparse::raise(&mut self.0, mark, sparse_max) {
            self.make_dense()?;
            dense::set(&mut self.0[HEADER..], mark);
        }
        self.0[HEADER - 1] |= STALE;
        Ok(true)
    }

    /// Makes its registers dense.
    ///
    /// # Errors
    ///
    /// The HyperLogLog is damaged.
    pub(crate) fn make_dense(&mut self) -> Result<(), Damaged> {
        if !self.as_ref().is_dense() {
            let mut registers = Registers::new();
            registers.merge(self.as_ref())?;
            self.write_dense(&registers);
        }
        Ok(())
    }

    /// Replaces its registers: with sparse ones if they fit into `sparse_max` bytes, else with dense ones.
    pub(crate) fn replace(&mut self, registers: &Registers, sparse_max: Option<usize>) {
        self.0[HEADER - 1] |= STALE;
        let encode = |max| sparse::encode(&self.0[..HEADER], &registers.0, max);
        match sparse_max.and_then(encode) {
            Some(bytes) => self.0 = bytes,
            None => self.write_dense(registers),
        }
    }

    fn write_dense(&mut self, registers: &Registers) {
        self.0.resize(DENSE_LEN, 0);
        self.0[FORM] = DENSE;
        dense::pack(&registers.0, &mut self.0[HEADER..]);
    }
}

/// Stores an estimate in a string, valid until an element is added.
pub(crate) fn keep_estimate(sketch: &mut [u8], estimate: u64) {
    if let Some(offset) = sketch.get_mut(ESTIMATE) {
        offset.copy_from_slice(&estimate.to_le_bytes());
    }
}

/// The merged registers of several HyperLogLogs, one byte each.
pub(crate) struct Registers(Vec<u8>);

impl Default for Registers {
    fn default() -> Self {
        Self::new()
    }
}

impl Registers {
    /// Returns empty registers.
    pub(crate) fn new() -> Self {
        Registers(vec![0; REGISTERS])
    }

    /// Merges the registers of a HyperLogLog.
    ///
    /// # Errors
    ///
    /// The HyperLogLog is damaged.
    pub(crate) fn merge(&mut self, sketch: SketchRef<'_>) -> Result<(), Damaged> {
        if sketch.is_dense() {
            dense::merge(&mut self.0, &sketch.0[HEADER..]);
            return Ok(());
        }
        sketch.each_run(|registers, rank| {
            if rank > 0 {
                self.0[registers].iter_mut().for_each(|old| *old = rank.max(*old));
            }
        })
    }

    /// Returns their ranks.
    pub(crate) fn ranks(&self) -> &[u8] {
        &self.0
    }

    /// Returns the estimated number of distinct elements.
    pub(crate) fn estimate(&self) -> u64 {
        estimate(&dense::count_ranks(&self.0))
    }
}

/// Returns the estimate, from the number of registers with each rank: Otmar Ertl's improved raw estimator
/// (arXiv:1702.01284), computed in the same steps as in Redis, so that the results are identical.
fn estimate(counts: &[usize; 64]) -> u64 {
    /// 1 / (2 ln 2).
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    const ALL: f64 = REGISTERS as f64;
    let full = (ALL - counts[RANK_MAX] as f64) / ALL;
    let sum = counts[1..RANK_MAX]
        .iter()
        .rev()
        .fold(ALL * tau(full), |sum, &count| (sum + count as f64) * 0.5);
    let sum = sum + ALL * sigma(counts[0] as f64 / ALL);
    (ALPHA * ALL * ALL / sum).round() as u64
}

/// Returns the correction for registers without elements.
fn sigma(mut share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut factor, mut sum) = (1.0, share);
    loop {
        share *= share;
        let before = sum;
        sum += share * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}

/// Returns the correction for registers with the highest rank; `share` is the fraction of the others.
fn tau(mut share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let (mut factor, mut sum) = (1.0, 1.0 - share);
    loop {
        share = share.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - share) * (1.0 - share) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}
