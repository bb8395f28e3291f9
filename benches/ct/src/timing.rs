//! Tests whether a fixed key and text take as long as random ones (Reparaz, Balasch, Verbauwhede, "Dude, is my code
//! constant time?", 2017).
//!
//! Samples of four classes are mixed at random. Welch's t says how far the mean of each is from that of the first:
//!
//! | class | key and text |
//! |---|---|
//! | random | new random bytes for each sample |
//! | control | the same as random, so that its t is the test's own noise |
//! | fixed | random bytes, the same in each sample |
//! | zeros | zeros |
//!
//! A sample counts as its distance from the median of its neighbors, clamped to 20 ns or 1 %, so that interrupts and
//! other guests add little noise. Above 10 the time depends on the data. A value that stays below 4.5 shows nothing.

use std::hint::black_box;
use std::process::ExitCode;
use std::time::Instant;

use nodeseal::hazmat;
use nodeseal::secret::SecretKey;

use crate::work::{BOXES, CURVES, OTHERS, Work};

/// Inputs that are prepared before they are timed.
const POOL: usize = 512;
/// Consecutive samples that are compared with their own median.
const WINDOW: usize = 32;
/// A leak, beyond doubt.
const LEAK: f64 = 10.0;

/// Mean and variance as samples come (Welford).
#[derive(Default)]
struct Moments {
    count: f64,
    mean: f64,
    squares: f64,
}

impl Moments {
    fn push(&mut self, sample: f64) {
        self.count += 1.0;
        let delta = sample - self.mean;
        self.mean += delta / self.count;
        self.squares += delta * (sample - self.mean);
    }

    fn error(&self) -> f64 {
        self.squares / (self.count - 1.0) / self.count
    }
}

fn welch(one: &Moments, other: &Moments) -> f64 {
    (one.mean - other.mean) / (one.error() + other.error()).sqrt()
}

/// splitmix64.
struct Noise(u64);

impl Noise {
    fn word(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ z >> 31
    }

    /// Fills `bytes` with random ones, of which only the bits in `mask` stay.
    fn fill(&mut self, bytes: &mut [u8], mask: u64) {
        bytes
            .as_chunks_mut()
            .0
            .iter_mut()
            .for_each(|word| *word = (self.word() & mask).to_le_bytes());
    }
}

/// One sample's class, key and text.
struct Input {
    class: usize,
    key: SecretKey,
    text: Vec<u8>,
}

/// All classes' inputs are drawn, masked and stored by the same instructions.
fn inputs(noise: &mut Noise, fixed: u64, len: usize) -> Vec<Input> {
    let input = |_| {
        let (class, seed) = (usize::from(noise.word().to_le_bytes()[0] & 3), noise.word());
        let (seed, mask) = black_box([(seed, !0), (seed, !0), (fixed, !0), (seed, 0)])[class];
        let (mut noise, mut text) = (Noise(seed), vec![0; len]);
        noise.fill(&mut text, mask);
        Input { class, key: SecretKey::init(|bytes| noise.fill(bytes, mask)), text }
    };
    (0..POOL).map(input).collect()
}

/// Takes `samples` of each pair of classes, prints a row, and returns the greater |t| of the two fixed classes.
fn compare(
    name: &str,
    run: fn(&SecretKey, &mut [u8]),
    samples: usize,
    len: usize,
    noise: &mut Noise,
) -> f64 {
    let (mut classes, mut medians) = <([Moments; 4], Moments)>::default();
    let (mut taken, fixed) = (Vec::with_capacity(POOL), noise.word());
    for _ in 0..(2 * samples).div_ceil(POOL) {
        for input in &mut inputs(noise, fixed, len) {
            let start = Instant::now();
            run(black_box(&input.key), black_box(&mut input.text));
            taken.push((start.elapsed().as_secs_f64() * 1e9, input.class));
        }
        // The machine's speed drifts by far more than any leak, within a fraction of a millisecond.
        for window in taken.chunks_mut(WINDOW) {
            window.sort_by(|a, b| a.0.total_cmp(&b.0));
            let median = window[WINDOW / 2].0;
            let limit = 20f64.max(median / 100.0);
            for &(ns, class) in &*window {
                classes[class].push((ns - median).clamp(-limit, limit));
            }
            medians.push(median);
        }
        taken.clear();
    }
    let [random, others @ ..] = &classes;
    print!("{name:48} {:9.1}", medians.mean);
    let [_, fixed, zeros] = others.each_ref().map(|class| {
        let t = welch(class, random);
        print!(" {t:8.1} {:+8.2}", class.mean - random.mean);
        t.abs()
    });
    println!();
    fixed.max(zeros)
}

/// Adds, rotates and multiplies, without any of the library's code: a dependence that shows here is the processor's.
fn arithmetic(_: &SecretKey, text: &mut [u8]) {
    for _ in 0..16 {
        for word in black_box(&mut *text).as_chunks_mut().0 {
            let x = u64::from_le_bytes(*word);
            *word = (x.wrapping_mul(x).wrapping_add(x).rotate_left(7) ^ x).to_le_bytes();
        }
    }
}

/// A comparison that stops at the first difference, which the test must find.
fn leaks(key: &SecretKey, text: &mut [u8]) {
    let zeros = key.expose().iter().chain(&*text).take_while(|byte| **black_box(byte) == 0).count();
    black_box(zeros);
}

/// Tests every box on every kernel, the other works, those with a curve with a 200th of the samples, and a
/// planted leak, on texts of `len` bytes.
pub(crate) fn run(samples: usize, len: usize) -> ExitCode {
    let mut noise = Noise(u64::from(std::process::id()));
    let mut worst: f64 = 0.0;
    let mut test = |kernel: &str, work: &Work, samples: usize| {
        let name = format!("{kernel}: {}", work.name);
        let found =
            hazmat::on_kernel(kernel, || compare(&name, work.run, samples, len, &mut noise));
        worst = worst.max(found.unwrap_or_default());
    };
    println!(
        "{:>58} {:>17} {:>17} {:>17}",
        "random, ns", "control: t, ns", "fixed: t, ns", "zeros: t, ns"
    );
    for kernel in hazmat::kernels() {
        BOXES.iter().for_each(|work| test(kernel, work, samples));
    }
    OTHERS.iter().for_each(|work| test(hazmat::kernel(), work, samples));
    CURVES.iter().for_each(|work| test(hazmat::kernel(), work, samples / 200));
    compare("plain arithmetic", arithmetic, samples, len, &mut noise);
    if compare("a planted leak", leaks, samples, len, &mut noise) < LEAK {
        println!("too few samples, or too much noise: the planted leak was not found");
        return ExitCode::FAILURE;
    }
    if worst > LEAK {
        println!("something leaks");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
