//! The dot product of a code and a query, with the vector instructions that the processor has.

/// Returns the sum of the products. The slices have the same length, and the caller's scale keeps the sum within `i32`.
#[inline]
pub(super) fn dot(code: &[i8], query: &[i16]) -> i32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        #[allow(unsafe_code, reason = "not every processor has these instructions")]
        // SAFETY: this processor has AVX2.
        return unsafe { with_avx2(code, query) };
    }
    portable(code, query)
}

/// The compiler turns this into SSE2 or NEON, which all processors of their architectures have.
fn portable(code: &[i8], query: &[i16]) -> i32 {
    code.iter().zip(query).map(|(&a, &b)| i32::from(a) * i32::from(b)).sum()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn with_avx2(code: &[i8], query: &[i16]) -> i32 {
    use std::arch::x86_64::*;
    /// Codes follow each other in memory, but the processor's own prefetching stops at the end of each page.
    const PREFETCH_BYTES: usize = 2048;

    let (codes, code_rest) = code.as_chunks::<64>();
    let (queries, query_rest) = query.as_chunks::<64>();
    let mut sums = _mm256_setzero_si256();
    for (code, query) in codes.iter().zip(queries) {
        _mm_prefetch::<_MM_HINT_T0>(code.as_ptr().wrapping_add(PREFETCH_BYTES));
        for (code, query) in code.as_chunks::<16>().0.iter().zip(query.as_chunks::<16>().0) {
            #[allow(unsafe_code, reason = "vector registers are loaded through pointers")]
            // SAFETY: the arrays have exactly the 16 and 32 bytes that these unaligned loads read.
            let (code, query) = unsafe {
                (_mm_loadu_si128(code.as_ptr().cast()), _mm256_loadu_si256(query.as_ptr().cast()))
            };
            sums = _mm256_add_epi32(sums, _mm256_madd_epi16(_mm256_cvtepi8_epi16(code), query));
        }
    }
    let four = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256::<1>(sums));
    let two = _mm_hadd_epi32(four, four);
    _mm_cvtsi128_si32(_mm_hadd_epi32(two, two)) + portable(code_rest, query_rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_instructions_agree_at_every_length() {
        let mut random = fastrand::Rng::with_seed(1);
        for len in 0..200 {
            let code: Vec<_> = (0..len).map(|_| random.i8(-127..)).collect();
            let query: Vec<_> = (0..len).map(|_| random.i16(-32767..)).collect();
            assert_eq!(dot(&code, &query), portable(&code, &query));
        }
    }
}
