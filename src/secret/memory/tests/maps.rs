//! The mappings of a process, as the kernel lists them (`proc_pid_smaps(5)`).

use std::fs;
use std::ops::Range;

pub(super) struct Mapping {
    pub(super) range: Range<usize>,
    flags: String,
}

impl Mapping {
    pub(super) fn has(&self, flags: &[&str]) -> bool {
        flags.iter().all(|flag| self.flags.contains(flag))
    }
}

pub(super) fn of(pid: u32) -> Vec<Mapping> {
    let (mut found, mut range) = (Vec::new(), 0..0);
    for line in fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap().lines() {
        if let Some(flags) = line.strip_prefix("VmFlags:") {
            found.push(Mapping { range: range.clone(), flags: flags.to_owned() });
        } else if let Some((start, end)) = line.split(' ').next().unwrap().split_once('-') {
            let [start, end] = [start, end].map(|hex| usize::from_str_radix(hex, 16).unwrap());
            range = start..end;
        }
    }
    found
}
