//! Many who append one entry each and wait for it: `Store::queue`, sealed beside unsealed.

use std::time::{Duration, Instant};

use crate::appends::batch;
use crate::engines::{sealed, unsealed};
use crate::{Figures, Outcome, Plan};

pub fn run(plan: &Plan) -> Outcome<Figures> {
    let mut figures = Figures::new();
    println!("Entries a second of concurrent proposers, each of whom waits for its own:\n");
    println!("| proposers, entry | sealed | unsealed | sealed / unsealed |\n|---|---|---|---|");
    for size in [256, 4096] {
        for proposers in [8, 64] {
            let [sealed, unsealed, ratio] = measure(plan, proposers, &batch(1, size)[0])?;
            let name = format!("{proposers}, {size} B");
            println!("| {name} | {sealed:.0} | {unsealed:.0} | {ratio:.2} |");
            figures.push((format!("{name}, sealed"), sealed));
            figures.push((format!("{name}, unsealed"), unsealed));
        }
    }
    println!();
    Ok(figures)
}

/// Windows of both in turn: the medians of the rates, and of the ratio of neighbors.
fn measure(plan: &Plan, proposers: usize, entry: &[u8]) -> Outcome<[f64; 3]> {
    let dir = tempfile::tempdir_in(&plan.dir)?;
    let at = |name| -> Outcome<_> {
        let at = dir.path().join(name);
        std::fs::create_dir(&at)?;
        Ok(at)
    };
    let mut sealed = sealed::Log::create(&at("sealed")?)?;
    let mut unsealed = unsealed::Log::create(&at("unsealed")?)?;
    let window = Duration::from_millis(50);
    let mut all = [Vec::new(), Vec::new(), Vec::new()];
    for n in 0..plan.appends.div_ceil(10) {
        let rate = |propose: &mut dyn FnMut(Instant) -> Outcome<u64>| -> Outcome<f64> {
            let begun = Instant::now();
            let count = propose(begun + window)?;
            Ok(count as f64 / begun.elapsed().as_secs_f64())
        };
        let mut one = || rate(&mut |end| sealed.propose(proposers, entry, end));
        let mut other = || rate(&mut |end| unsealed.propose(proposers, entry, end));
        let (a, b) = if n % 2 == 0 {
            let a = one()?;
            (a, other()?)
        } else {
            let b = other()?;
            (one()?, b)
        };
        for (all, value) in all.iter_mut().zip([a, b, a / b]) {
            all.push(value);
        }
    }
    Ok(all.map(|mut values| {
        values.sort_unstable_by(f64::total_cmp);
        values[values.len() / 2]
    }))
}
