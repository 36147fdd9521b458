//! Computes the CRC-32C of concatenated byte strings from the checksums of the strings, without
//! reading their bytes.

/// The polynomial of CRC-32C. The lowest bit is the highest power.
const GENERATOR_POLYNOMIAL: u32 = 0x82f6_3b78;
/// The polynomial 1.
const POLYNOMIAL_ONE: u32 = 1 << 31;

/// `FACTORS[k][n]` is x^(8 · n · 256^k), the factor that appends n · 256^k zero bytes.
#[expect(clippy::indexing_slicing, reason = "the loops end with the arrays, at compile time")]
static FACTORS: [[u32; 256]; 4] = {
    let mut factors = [[POLYNOMIAL_ONE; 256]; 4];
    // x^8.
    let mut step = POLYNOMIAL_ONE >> 8;
    let mut k = 0;
    while k < factors.len() {
        let mut n = 1;
        while n < factors[k].len() {
            factors[k][n] = multiply_polynomials(factors[k][n - 1], step);
            n += 1;
        }
        step = multiply_polynomials(factors[k][n - 1], step);
        k += 1;
    }
    factors
};

/// The CRC-32C of two concatenated byte strings. `a` and `b` are their checksums, and the second
/// string has `b_len` bytes.
///
/// A CRC is the remainder of a division of polynomials whose coefficients are bits. Appending n
/// zero bytes multiplies the polynomial by x^(8n). The factors for each byte of n are in a table,
/// so that this takes four products at most. The crate `crc32c` has an equivalent function, but it
/// is far too slow to be called once for each version.
#[expect(clippy::indexing_slicing, reason = "there is a factor for every byte")]
pub(super) fn concatenated_crc(a: u32, b: u32, b_len: u32) -> u32 {
    let mut shifted = a;
    for (factors, n) in FACTORS.iter().zip(b_len.to_le_bytes()) {
        if n != 0 {
            shifted = multiply_polynomials(shifted, factors[usize::from(n)]);
        }
    }
    shifted ^ b
}

/// The product of two polynomials, modulo [`GENERATOR_POLYNOMIAL`]. It uses masks instead of
/// branches, because the bits are random and the processor would mispredict half of them.
const fn multiply_polynomials(mut a: u32, b: u32) -> u32 {
    let mut sum = 0;
    let mut bit = u32::BITS;
    while bit > 0 {
        bit -= 1;
        sum ^= a & ((b >> bit) & 1).wrapping_neg();
        a = (a >> 1) ^ (GENERATOR_POLYNOMIAL & (a & 1).wrapping_neg());
    }
    sum
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn two_checksums_combine_to_that_of_both_strings(
            a in proptest::collection::vec(any::<u8>(), 0..50),
            b in proptest::collection::vec(any::<u8>(), 0..50),
            zeros in 0usize..70_000,
        ) {
            let b = [b, vec![0; zeros]].concat();
            let [of_a, of_b] = [&a, &b].map(|bytes| crc32c::crc32c(bytes));
            prop_assert_eq!(concatenated_crc(of_a, of_b, b.len() as u32), crc32c::crc32c(&[a, b].concat()));
        }
    }
}
