//! Shamir's secret sharing (1979) for keys: each byte by itself, over GF(2⁸) with AES's polynomial.
//!
//! No table and no branch depends on a secret. The numbers of shares are public.

use super::random;
use super::stack::{SHALLOW, wiped};
use crate::error::Result;
use crate::secret::{KEY_LEN, SecretKey};

/// Splits a key into the shares number 1 to `count`, of which any `threshold` reconstruct it.
pub(crate) fn split(secret: &SecretKey, threshold: u8, count: u8) -> Result<Vec<SecretKey>> {
    // A polynomial for each byte. Its value at 0 is the secret.
    let above: Vec<_> = (1..threshold).map(|_| random::key()).collect::<Result<_>>()?;
    let share = |number| {
        SecretKey::init(|share| {
            for coefficients in above.iter().chain([secret]) {
                for (byte, coefficient) in share.iter_mut().zip(coefficients.expose()) {
                    *byte = multiply(*byte, number) ^ coefficient;
                }
            }
        })
    };
    Ok(wiped::<SHALLOW, _>(|| (1..=count).map(share).collect()))
}

/// Reconstructs the key from shares with distinct numbers.
pub(crate) fn combine(shares: &[(u8, &SecretKey)]) -> SecretKey {
    let sum = |secret: &mut [u8; KEY_LEN]| {
        for (number, share) in shares {
            let others = shares.iter().map(|(other, _)| *other).filter(|other| other != number);
            // Lagrange's polynomial of this share, at 0.
            let weight = others
                .fold(1, |weight, other| multiply(weight, multiply(other, invert(other ^ number))));
            for (byte, part) in secret.iter_mut().zip(share.expose()) {
                *byte ^= multiply(*part, weight);
            }
        }
    };
    wiped::<SHALLOW, _>(|| SecretKey::init(sum))
}

fn multiply(mut a: u8, mut b: u8) -> u8 {
    let mut product = 0;
    for _ in 0..8 {
        product ^= a & (b & 1).wrapping_neg();
        // Modulo x⁸ + x⁴ + x³ + x + 1.
        a = a << 1 ^ 0x1b & (a >> 7).wrapping_neg();
        b >>= 1;
    }
    product
}

/// Returns `a²⁵⁴`, which is 1/a.
fn invert(a: u8) -> u8 {
    (0..253).fold(a, |power, _| multiply(power, a))
}

#[cfg(test)]
mod tests {
    use getrandom::SysRng;
    use rand_core::UnwrapErr;
    use vsss_rs::Gf256;

    use super::*;

    fn key(byte: u8) -> SecretKey {
        SecretKey::init(|bytes| bytes.iter_mut().zip(byte..).for_each(|(at, byte)| *at = byte))
    }

    /// Returns the number and the share, as `vsss-rs` writes them.
    fn theirs(number: u8, share: &SecretKey) -> Vec<u8> {
        [&[number], &share.expose()[..]].concat()
    }

    #[test]
    fn another_implementation_combines_every_choice_of_shares() {
        let secret = key(9);
        for (threshold, count) in [(2, 2), (2, 3), (3, 5), (5, 7), (1, 2)] {
            let shares = split(&secret, threshold, count).unwrap();
            let numbered: Vec<_> = (1..).zip(&shares).collect();
            for choice in 1_u32..1 << count {
                let chosen: Vec<_> =
                    numbered.iter().filter(|(n, _)| choice >> (n - 1) & 1 == 1).copied().collect();
                let enough = chosen.len() >= usize::from(threshold);
                assert_eq!(combine(&chosen).ct_eq(&secret), enough, "{threshold} of {count}");
                if enough && chosen.len() > 1 {
                    let chosen: Vec<_> =
                        chosen.iter().map(|(n, share)| theirs(*n, share)).collect();
                    assert_eq!(Gf256::combine_array(chosen).unwrap(), secret.expose());
                }
            }
        }
    }

    #[test]
    fn the_shares_of_another_implementation_are_combined() {
        let secret = key(200);
        let shares = Gf256::split_array(3, 5, secret.expose(), UnwrapErr(SysRng)).unwrap();
        let of = |bytes: &Vec<u8>| SecretKey::init(|key| key.copy_from_slice(&bytes[1..]));
        let shares: Vec<_> = shares.iter().map(|share| (share[0], of(share))).collect();
        let chosen: Vec<_> = [4, 0, 2].map(|at: usize| (shares[at].0, &shares[at].1)).into();
        assert!(combine(&chosen).ct_eq(&secret));
    }
}
