//! Vectors: their exact distances, and short codes that bound these from below.
//!
//! The index keeps a vector `x` as `s·c + e`: a code `c` of one byte for each dimension, its scale `s`, and only the
//! length of the error `e`. A query `q` is split in the same way into `t·d + f`, with 16 bits for each dimension. By the
//! Cauchy-Schwarz inequality, `q·x` exceeds `s·t·(c·d)` by at most `|q||e| + |f|(|x| + |e|)`. Every metric falls as
//! `q·x` rises, so one product of integers gives a distance that the true one cannot be below. Only the few vectors
//! whose bound could beat the results so far are read from the store.
//!
//! The errors grow with the largest element, so an offset that all vectors share would make the bound useless. With a
//! center `m` of the field, `q·x = q·m + m·(x−m) + (q−m)·(x−m)`. The first two terms are calculated exactly, and only the
//! differences from the center get codes.

mod dot;

use half::{bf16, f16};
use std::sync::Arc;

/// The relative margin of a bound for rounding. A sum of 32,768 doubles errs by less than a hundredth of it.
const ROUNDING: f64 = 1e-9;
/// The center of a field is the mean of so many first vectors.
const CENTER_SAMPLE: usize = 64;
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
    /// The length of the vector.
    length: f64,
    /// The lengths of what was coded, and of its difference from the scaled code.
    coded_length: f64,
    error: f64,
    /// If the difference from the center was coded: the product of the center and that difference. Otherwise NaN.
    along_center: f64,
}

/// A vector that is rounded to integers.
pub(super) struct Code<T> {
    pub(super) elements: Vec<T>,
    pub(super) scaling: Scaling,
}

impl<T: Copy + Into<f64>> Code<T> {
    fn up_to(
        largest: f64,
        vector: &[f64],
        center: Option<&[f64]>,
        truncate: impl Fn(f64) -> T,
    ) -> Self {
        let difference = center.map(|it| Vec::from_iter(vector.iter().zip(it).map(|(a, b)| a - b)));
        let coded = difference.as_deref().unwrap_or(vector);
        let scale = coded.iter().fold(MAGNITUDES.start, |most, it| most.max(it.abs())) / largest;
        let elements: Vec<T> =
            coded.iter().map(|&it| truncate(it / scale + 0.5_f64.copysign(it))).collect();
        let errors =
            coded.iter().zip(&elements).map(|(exact, &it)| (exact - scale * it.into()).powi(2));
        let scaling = Scaling {
            scale,
            length: product(vector, vector).sqrt(),
            coded_length: product(coded, coded).sqrt(),
            error: errors.sum::<f64>().sqrt(),
            along_center: center.map_or(f64::NAN, |center| product(center, coded)),
        };
        Code { elements, scaling }
    }
}

/// Finds the center of the vectors of one field, and gives them their codes.
#[derive(Clone, Default)]
pub(super) struct Centering {
    /// The mean of the first `sampled` vectors. It stays as it is once it is the center.
    mean: Arc<[f64]>,
    sampled: usize,
}

impl Centering {
    fn center(&self) -> Option<&[f64]> {
        (self.sampled == CENTER_SAMPLE).then_some(&self.mean)
    }

    pub(super) fn code(&mut self, vector: &[f64]) -> Code<i8> {
        if self.sampled < CENTER_SAMPLE {
            self.sampled += 1;
            let means = self.mean.iter().chain(std::iter::repeat(&0.0));
            let moved = |(new, mean): (&f64, &f64)| mean + (new - mean) / self.sampled as f64;
            self.mean = vector.iter().zip(means).map(moved).collect();
        }
        // The vector is nearer to the center than to the origin.
        let helps = |center: &&[f64]| 2.0 * product(center, vector) > product(center, center);
        Code::up_to(i8::MAX.into(), vector, self.center().filter(helps), |it| it as i8)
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
    centered: Option<Centered>,
}

/// A query as the center of its field sees it.
struct Centered {
    code: Code<i16>,
    center_length: f64,
    /// The product of the query and the center.
    product: f64,
}

impl QueryVector {
    pub(super) fn new(space: Space, exact: Vec<f64>) -> Self {
        QueryVector { space, code: Self::code(&exact, None), exact, centered: None }
    }

    fn code(vector: &[f64], center: Option<&[f64]>) -> Code<i16> {
        // With larger elements, the product of two codes could overflow.
        let largest =
            (i32::MAX as usize / (i8::MAX as usize * vector.len())).min(i16::MAX as usize);
        Code::up_to(largest as f64, vector, center, |it| it as i16)
    }

    /// Prepares it for the codes of a field.
    pub(super) fn adapt(&mut self, centering: &Centering) {
        self.centered = centering.center().map(|center| Centered {
            code: Self::code(&self.exact, Some(center)),
            center_length: product(center, center).sqrt(),
            product: product(center, &self.exact),
        });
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
        let (query, known, center_length) = match &self.centered {
            _ if x.along_center.is_nan() => (&self.code, 0.0, 0.0),
            Some(it) => (&it.code, it.product + x.along_center, it.center_length),
            None => return f64::NEG_INFINITY,
        };
        let q = query.scaling;
        let product_max = known
            + f64::from(dot::dot(code, &query.elements)) * q.scale * x.scale
            + q.coded_length * x.error
            + q.error * (x.coded_length + x.error)
            + ROUNDING
                * (q.coded_length + center_length)
                * (x.coded_length + x.error + center_length);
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
            let mean = [&vector, &other, &random_vector(random, dimensions)][round / 6 % 3].clone();
            let mean = mean.iter().map(|it| it * (1.0 + random.f64() * (round % 5) as f64 / 1e3));
            let centering = &mut Centering { mean: mean.collect(), sampled: CENTER_SAMPLE };
            let (mut query, code) = (QueryVector::new(space, other), centering.code(&vector));
            query.adapt(centering);
            assert!(
                query.lower_bound(&code.elements, code.scaling) <= query.distance(&vector),
                "round {round}"
            );
        }
    }

    #[test]
    fn the_bound_of_an_embedding_is_close_also_with_a_common_offset() {
        let mut random = fastrand::Rng::with_seed(1);
        for offset in [0.0, 1000.0] {
            let mut embedding = || {
                let first = |at: usize| if at == 0 { offset } else { 0.0 };
                Vec::from_iter((0..384).map(|at| first(at) + random.f64() - random.f64()))
            };
            let mut centering = Centering::default();
            (0..CENTER_SAMPLE).for_each(|_| drop(centering.code(&embedding())));
            let space =
                Space { element: Element::Float32, dimensions: 384, metric: Metric::Cosine };
            let (mut query, vector) = (QueryVector::new(space, embedding()), embedding());
            query.adapt(&centering);
            let code = centering.code(&vector);
            assert!(
                query.lower_bound(&code.elements, code.scaling) > 0.99 * query.distance(&vector)
            );
        }
    }
}
