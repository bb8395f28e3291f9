//! Measures the hash chain.

use std::hint::black_box;
use std::time::Instant;

use sha2::{Digest, Sha256};

use crate::{Figures, Outcome, Plan};

/// The hashed length of an entry that follows the one before, in bytes.
const HEAD: usize = 17;

/// The running hash over the heads of entries, as the store computes it, and nothing else.
///
/// `RUSTFLAGS='--cfg sha2_256_backend="soft"'` builds it without the processor's instructions.
pub fn run(plan: &Plan) -> Outcome<Figures> {
    let mut rounds = Vec::new();
    for round in 0..=plan.rounds {
        let begun = Instant::now();
        let mut chain = Sha256::new();
        for n in 0..plan.entries {
            let mut head = [0x5a; HEAD];
            head[..8].copy_from_slice(&n.to_le_bytes());
            chain.update(black_box(head));
        }
        black_box(chain.finalize());
        if round > 0 {
            rounds.push(begun.elapsed().as_secs_f64() * 1e9 / plan.entries as f64);
        }
    }
    rounds.sort_by(f64::total_cmp);
    let entry = rounds[rounds.len() / 2];
    println!("The chain takes {entry:.0} ns an entry.\n");
    Ok(vec![("an entry".to_owned(), entry / 1e3)])
}
