//! Single-steps calls under different secrets, on the real processor. So it covers AVX-512, which valgrind lacks.

mod compare;
mod step;

use std::hint::black_box;
use std::io::Read;
use std::process::ExitCode;

use nodeseal::secret::SecretKey;
use nodeseal::{RecoveryKey, UnlockKey, hazmat};

use crate::work::{BOXES, OTHERS, Work};
use compare::{Dependence, Leak};
use step::traced;

const KERNELS: [&str; 6] =
    ["avx512", "avx512-integers", "avx512f", "avx2", "avx2-integers", "portable"];
/// Lengths for the kernels' short, medium and long paths.
const LENGTHS: [usize; 11] = [0, 20, 33, 96, 200, 300, 450, 1000, 1100, 2500, 17_000];
const ROUNDS: usize = 3;

/// Fills a secret with zeros in the first round, with ones in the second, and at random in the third.
fn fill(round: usize, bytes: &mut [u8]) {
    std::fs::File::open("/dev/urandom").and_then(|mut it| it.read_exact(bytes)).unwrap();
    if let Some(byte) = [0, 0xff].get(round) {
        bytes.fill(*byte);
    }
}

fn key(round: usize) -> SecretKey {
    SecretKey::init(|bytes| fill(round, bytes))
}

/// Returns the number of steps of the call that `case` traces, if no round differs from the first.
fn check(case: &dyn Fn(usize)) -> Result<usize, Leak> {
    let traces = step::record::<ROUNDS>(case);
    traces[1..].iter().try_for_each(|other| compare::traces(traces[0].steps(), other.steps()))?;
    Ok(traces[0].steps().len())
}

/// The results since the last line of the report.
#[derive(Default)]
struct Report {
    calls: usize,
    steps: usize,
    has_failed: bool,
}

impl Report {
    fn case(&mut self, name: &str, case: &dyn Fn(usize)) {
        match check(case) {
            Ok(steps) => (self.calls, self.steps) = (self.calls + 1, self.steps + steps),
            Err(leak) => {
                println!("FAILED: {name}: {leak}");
                self.has_failed = true;
            }
        }
    }

    fn work(&mut self, kernel: &str, work: &Work, len: usize) {
        self.case(&format!("{kernel}: {}, {len} bytes", work.name), &|round| {
            let (key, mut text) = (key(round), vec![0; len]);
            fill(round, &mut text);
            traced(&mut || (work.run)(&key, &mut text));
        });
    }

    fn kernel(&mut self, kernel: &str) {
        for work in BOXES.iter().chain(OTHERS) {
            let lengths: &[usize] = match work.name {
                // It seals first.
                "open" => &LENGTHS,
                "XChaCha20-Poly1305" => &[20, 100, 300, 400, 700, 1100, 2500],
                "batch of 16" => &[640, 6400],
                "batch of 5" | "batch of 3" => &[300, 1500],
                "batch of mixed lengths" => &[2500],
                _ => &[],
            };
            lengths.iter().for_each(|len| self.work(kernel, work, *len));
        }
        self.case(&format!("{kernel}: a tag with another wrong byte in each round"), &|round| {
            let (key, mut text) = (key(round), [0; 300]);
            let mut tag = hazmat::secretbox_seal(&key, &[1; 24], &mut text);
            tag[7 * round] ^= 1;
            traced(&mut || {
                assert!(hazmat::secretbox_open(&key, &[1; 24], &tag, &mut text).is_err())
            });
        });
        assert!(self.has_failed || self.calls == LENGTHS.len() + 15, "an operation was renamed");
        self.print(&format!("{kernel}: boxes, batches and XChaCha20-Poly1305"));
    }

    fn keys(&mut self) {
        let recovery = || RecoveryKey::generate().unwrap();
        self.case("splitting and combining a recovery key", &|_| {
            let key = recovery();
            traced(&mut || drop(RecoveryKey::combine(&key.split(2, 3).unwrap()).unwrap()));
        });
        self.case("a recovery key's text", &|_| {
            let key = recovery();
            traced(&mut || drop(RecoveryKey::from_text(&key.to_text()).unwrap()));
        });
        self.case("a share's text", &|_| {
            let share = recovery().split(2, 3).unwrap().remove(0);
            traced(&mut || {
                drop(nodeseal::key::RecoveryShare::from_text(&share.to_text()).unwrap())
            });
        });
        self.case("an unlock key's text", &|round| {
            let key = UnlockKey::from_key(key(round));
            traced(&mut || drop(UnlockKey::from_text(&key.to_text()).unwrap()));
        });
        self.print("Shamir and the texts of keys");
    }

    /// The control: each kind of leak must be found.
    fn planted(&mut self, expected: Dependence, leak: fn(u8)) {
        let found = check(&|round| {
            let key = key(round);
            traced(&mut || leak(key.expose()[0]));
        });
        let is_found = found.is_err_and(|leak| leak.dependence == expected);
        println!("a planted {expected} is {}", if is_found { "found" } else { "NOT found" });
        self.has_failed |= !is_found;
    }

    fn print(&mut self, what: &str) {
        println!(
            "{what}: {} calls take the same {} steps under {ROUNDS} secrets",
            self.calls, self.steps
        );
        (self.calls, self.steps) = (0, 0);
    }
}

/// Traces the named kernels, or without a name all that the processor has and the keys.
pub(crate) fn run(named: &[&str]) -> ExitCode {
    let mut report = Report::default();
    report.planted(Dependence::Branch, |byte| (0..byte).for_each(|n| _ = black_box(n)));
    report.planted(Dependence::Address, |byte| {
        _ = black_box(black_box(&[0_u8; 256])[usize::from(byte)])
    });
    report.planted(Dependence::Division, |byte| _ = black_box(u32::from(byte) / black_box(7)));
    for kernel in if named.is_empty() { &KERNELS } else { named } {
        if hazmat::on_kernel(kernel, || report.kernel(kernel)).is_none() {
            println!("NOT TRACED: {kernel}, which this processor cannot run");
            report.has_failed |= !named.is_empty();
        }
    }
    if named.is_empty() {
        report.keys();
    }
    if report.has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
