//! Vectors: their exact distances, and short codes that bound these from below.
//!
//! The index keeps a vector `x` as `s·c + e`: a code `c` of one byte for each dimension, its scale `s`, and only the
//! length of the error `e`. A query `q` is split in the same way into `t·d + f`, with 16 bits for each dimension. By the
//! Cauchy-Schwarz inequality, `q·x` exceeds `s·t·(c·d)` by at most `|q||e| + |f|(|x| + |e|)`. Every metric falls as
//! `q·x` rises, so one product of integers gives a distance that the true one cannot be below. Only the few vectors
//! whose bound could beat the results so far are read from the store.

mod dot;

use half::{bf16, f16};

/// The relative margin of a bound for rounding. A sum of 32,768 doubles errs by less than a hundredth of it.
const ROUNDING: f64 = 1e-9;
/// Smaller magnitudes count as zero, and larger ones are refused: products of their squares would not fit a double.
const MAGNITUDES: std::ops::Range<f64> = 1e-70..1e70;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Element {
    Float32,
    Float64,
    Float16,
    Bfloat16,
    Int8,
    Uint8,
}

pub(super) const ELEMENTS: [(&str, Element); 6] = [
    ("FLOAT32", Element::Float32),
    ("FLOAT64", Element::Float64),
    ("FLOAT16", Element::Float16),
    ("BFLOAT16", Element::Bfloat16),
    ("INT8", Element::Int8),
    ("UINT8", Element::Uint8),
];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Metric {
    Cosine,
    /// The square of the Euclidean distance.
    L2,
    /// One minus the inner product.
    InnerProduct,
}

pub(super) const METRICS: [(&str, Metric); 3] =
    [("COSINE", Metric::Cosine), ("L2", Metric::L2), ("IP", Metric::InnerProduct)];

/// What the vectors of a field have in common.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Space {
    pub(super) element: Element,
    pub(super) dimensions: usize,
    pub(super) metric: Metric,
}

impl Space {
    /// Reads a vector of little-endian elements.
    pub(super) fn decode(self, blob: &[u8]) -> Result<Vec<f64>, String> {
        match self.element {
            Element::Float32 => self.decode_with(blob, |it| f32::from_le_bytes(it).into()),
            Element::Float64 => self.decode_with(blob, f64::from_le_bytes),
            Element::Float16 => self.decode_with(blob, |it| f16::from_le_bytes(it).into()),
            Element::Bfloat16 => self.decode_with(blob, |it| bf16::from_le_bytes(it).into()),
            Element::Int8 => self.decode_with(blob, |it| i8::from_le_bytes(it).into()),
            Element::Uint8 => self.decode_with(blob, |it| u8::from_le_bytes(it).into()),
        }
    }

    fn decode_with<const N: usize>(
        self,
        blob: &[u8],
        read: impl Fn([u8; N]) -> f64,
    ) -> Result<Vec<f64>, String> {
        let (bytes, expected) = (blob.len(), N * self.dimensions);
        if bytes != expected {
            return Err(format!(
                "vector blob size ({bytes}) does not match index's expected size ({expected})"
            ));
        }
        in_range(blob.as_chunks().0.iter().map(|it| read(*it)).collect())
    }

    /// Rounds the numbers of a JSON array to the type of the elements.
    pub(super) fn round(self, numbers: Vec<f64>) -> Result<Vec<f64>, String> {
        if numbers.len() != self.dimensions {
            return Err(format!("vector does not have {} elements", self.dimensions));
        }
        let round = |number: f64| match self.element {
            Element::Float32 => f64::from(number as f32),
            Element::Float64 => number,
            Element::Float16 => f16::from_f64(number).into(),
            Element::Bfloat16 => bf16::from_f64(number).into(),
            Element::Int8 if f64::from(number as i8) == number => number,
            Element::Uint8 if f64::from(number as u8) == number => number,
            Element::Int8 | Element::Uint8 => f64::NAN,
        };
        in_range(numbers.into_iter().map(round).collect())
    }

    /// Rounds a distance to the precision in which it is reported. Rounding keeps the order, so a bound stays one.
    pub(super) fn round_distance(self, distance: f64) -> f64 {
        if self.element == Element::Float64 { distance } else { f64::from(distance as f32) }
    }
}

fn in_range(mut vector: Vec<f64>) -> Result<Vec<f64>, String> {
    if let Some(at) = vector.iter().position(|it| it.is_nan() || it.abs() >= MAGNITUDES.end) {
        return Err(format!("vector element {at} is not a number in the range of its type"));
    }
    vector.iter_mut().filter(|it| it.abs() < MAGNITUDES.start).for_each(|it| *it = 0.0);
    Ok(vector)
}

/// How a code relates to its vector.
#[derive(Clone, Copy, Default)]
pub(super) struct Scaling {
    scale: f64,
    /// The lengths of the vector, and of its difference from the scaled code.
    length: f64,
    error: f64,
}

/// A vector that is rounded to integers.
pub(super) struct Code<T> {
    pub(super) elements: Vec<T>,
    pub(super) scaling: Scaling,
}

impl<T: Copy + Into<f64>> Code<T> {
    fn up_to(largest: f64, vector: &[f64], truncate: impl Fn(f64) -> T) -> Self {
        let scale = vector.iter().fold(MAGNITUDES.start, |most, it| most.max(it.abs())) / largest;
        let elements: Vec<T> =
            vector.iter().map(|&it| truncate(it / scale + 0.5_f64.copysign(it))).collect();
        let errors =
            vector.iter().zip(&elements).map(|(exact, &it)| (exact - scale * it.into()).powi(2));
        let scaling = Scaling {
            scale,
            length: product(vector, vector).sqrt(),
            error: errors.sum::<f64>().sqrt(),
        };
        Code { elements, scaling }
    }
}

impl Code<i8> {
    pub(super) fn of(vector: &[f64]) -> Self {
        Code::up_to(i8::MAX.into(), vector, |it| it as i8)
    }
}

fn product(a: &[f64], b: &[f64]) -> f64 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}

/// The vector of a query.
pub(crate) struct QueryVector {
    pub(super) space: Space,
    exact: Vec<f64>,
    code: Code<i16>,
}

impl QueryVector {
    pub(super) fn new(space: Space, exact: Vec<f64>) -> Self {
        // With larger elements, the product of two codes could overflow.
        let largest =
            (i32::MAX as usize / (i8::MAX as usize * space.dimensions)).min(i16::MAX as usize);
        QueryVector { space, code: Code::up_to(largest as f64, &exact, |it| it as i16), exact }
    }

    /// Returns the exact distance of a vector. A vector of zeros counts as orthogonal to all others.
    pub(super) fn distance(&self, vector: &[f64]) -> f64 {
        let own = &self.exact;
        self.space.round_distance(match self.space.metric {
            Metric::L2 => own.iter().zip(vector).map(|(a, b)| (a - b).powi(2)).sum(),
            Metric::InnerProduct => 1.0 - product(own, vector),
            Metric::Cosine => {
                let lengths = (product(own, own) * product(vector, vector)).sqrt();
                (1.0 - product(own, vector) / lengths.max(f64::MIN_POSITIVE)).clamp(0.0, 2.0)
            }
        })
    }

    /// Returns a distance that is at most that of the vector with this code.
    #[inline]
    pub(super) fn lower_bound(&self, code: &[i8], x: Scaling) -> f64 {
        let q = self.code.scaling;
        let product_max = f64::from(dot::dot(code, &self.code.elements)) * q.scale * x.scale
            + q.length * x.error
            + (q.error + ROUNDING * q.length) * (x.length + x.error);
        self.space.round_distance(match self.space.metric {
            Metric::L2 => {
                (q.length.powi(2) + x.length.powi(2)) * (1.0 - ROUNDING) - 2.0 * product_max
            }
            Metric::InnerProduct => 1.0 - product_max,
            Metric::Cosine => 1.0 - product_max / (q.length * x.length).max(f64::MIN_POSITIVE),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random_vector(random: &mut fastrand::Rng, dimensions: usize) -> Vec<f64> {
        let (kind, scale) = (random.u8(..5), 10_f64.powi(random.i32(-60..60) * random.i32(0..2)));
        let element = |_| match kind {
            0 => 0.0,
            1 => scale,
            2 => scale * f64::from(random.i8(-1..=1)),
            3 => scale * (random.f64() - 0.5).powi(15),
            _ => scale * (random.f64() - 0.5),
        };
        in_range((0..dimensions).map(element).collect()).unwrap()
    }

    #[test]
    fn no_distance_is_below_its_bound() {
        let random = &mut fastrand::Rng::with_seed(1);
        for round in 0..20_000 {
            let dimensions = if round < 100 { 32_768 } else { random.usize(1..140) };
            let space =
                Space { element: ELEMENTS[round % 2].1, dimensions, metric: METRICS[round % 3].1 };
            let vector = random_vector(random, dimensions);
            let other =
                if round % 7 == 0 { vector.clone() } else { random_vector(random, dimensions) };
            let (query, code) = (QueryVector::new(space, other), Code::of(&vector));
            assert!(
                query.lower_bound(&code.elements, code.scaling) <= query.distance(&vector),
                "round {round}"
            );
        }
    }

    #[test]
    fn the_bound_of_an_embedding_is_close() {
        let mut random = fastrand::Rng::with_seed(1);
        let [a, b] =
            [(); 2].map(|()| (0..384).map(|_| random.f64() - random.f64()).collect::<Vec<_>>());
        let space = Space { element: Element::Float32, dimensions: 384, metric: Metric::Cosine };
        let (query, code) = (QueryVector::new(space, a), Code::of(&b));
        assert!(query.distance(&b) - query.lower_bound(&code.elements, code.scaling) < 0.01);
    }
}
