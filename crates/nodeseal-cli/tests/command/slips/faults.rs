//! Faults for a command: kills, failing system calls and bad bits.

use super::*;

impl Place {
    pub(super) fn under(&self, wrapper: &str, line: &str) -> Output {
        self.command_under(wrapper, line).env_remove("LD_LIBRARY_PATH").output().unwrap()
    }

    /// Runs the command with a `fault` of strace's, such as `signal=KILL:when=3`, in `calls`.
    pub(super) fn faulty(&self, calls: &str, fault: &str, line: &str) -> Output {
        self.under(&strace(calls, fault), line)
    }

    /// Runs the command with a `fault` in the reads of one file.
    pub(super) fn unreadable(&self, file: &str, fault: &str, line: &str) -> Output {
        let path = self.path(file).canonicalize().unwrap();
        self.under(&format!("{} -P {}", strace("read,pread64", fault), path.display()), line)
    }

    pub(super) fn flip(&self, file: &str, at: usize, bit: u8) {
        let mut bytes = self.read(file);
        bytes[at] ^= 1 << bit;
        self.write(file, &bytes);
    }

    /// Returns the length of a file without its preallocated end.
    pub(super) fn used(&self, file: &str) -> usize {
        self.read(file).iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
    }

    /// Returns the sorted paths of the files in `dir` whose names end with `end`.
    pub(super) fn files(&self, dir: &str, end: &str) -> Vec<String> {
        let names = fs::read_dir(self.path(dir)).unwrap().map(|it| it.unwrap().file_name());
        let mut files: Vec<_> = names.map(|name| format!("{dir}/{}", name.display())).collect();
        files.retain(|file| file.ends_with(end) && self.path(file).is_file());
        files.sort();
        files
    }

    pub(super) fn shell(&self, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(&self.0).status();
        assert!(status.unwrap().success(), "{script}");
    }
}

fn strace(calls: &str, fault: &str) -> String {
    format!("strace -f -qq -o /dev/null -e trace={calls} -e inject={calls}:{fault}")
}
