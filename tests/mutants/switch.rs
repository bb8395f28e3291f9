// `schemata.py` appends this to a copy of `lib.rs`.
pub mod mutant {
    use std::io::Write;
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    /// Returns the active mutant, or 0. Constants are always evaluated without one.
    pub const fn active(function: usize) -> usize {
        const fn none(_: usize) -> usize {
            0
        }
        core::intrinsics::const_eval_select((function,), none, at_run_time)
    }

    fn at_run_time(function: usize) -> usize {
        static ACTIVE: LazyLock<usize> =
            LazyLock::new(|| std::env::var("MUTANT").map_or(0, |n| n.parse().unwrap()));
        static REACHED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; _];
        if *ACTIVE == 0 && !REACHED[function].load(Relaxed) {
            REACHED[function].store(true, Relaxed);
            if let Ok(mut file) = std::fs::File::options().append(true).open("/reached") {
                let _ = file.write_all(&(function as u16).to_ne_bytes());
            }
        }
        *ACTIVE
    }
}
