//! A process at rest, searched from outside for every key and payload that it ever held.
//!
//! It rests twice: with the handles that a daemon keeps, and after it has dropped them. Then it lists the secrets.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::{fs, io};

use super::search::{self, Image, Secrets};
use super::work::work;
use super::{KeyCell, MARK, NOTED, child, maps, mask};
use crate::crypto::testing::derived::DERIVED;
use crate::crypto::{random, secretbox};
use crate::secret::SecretKey;

const NONE: BTreeSet<usize> = BTreeSet::new();

/// The orders that the process takes while it rests.
const CONTINUE: u8 = b'c';
const FORK: u8 = b'f';
const SWAP: u8 = b's';

/// The process that is searched.
struct Searched {
    process: Child,
    answers: BufReader<ChildStdout>,
    dir: tempfile::TempDir,
    secrets: Vec<Vec<u8>>,
}

impl Searched {
    /// Starts a process that runs `life`, and waits until it rests. Returns `None` in that process.
    fn start<T>(life: fn(&Path) -> T) -> Option<Self> {
        let Some(command) = child() else {
            NOTED.get_or_init(Mutex::default);
            DERIVED.get_or_init(Mutex::default);
            let kept = life(Path::new("."));
            rest();
            drop(kept);
            rest();
            return None;
        };
        Some(Self::spawn(command))
    }

    fn spawn(mut command: Command) -> Self {
        let dir = tempfile::tempdir().unwrap();
        command.current_dir(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut searched = Self { process, answers, dir, secrets: Vec::new() };
        searched.wait();
        searched
    }

    /// Returns the id of the process that reports to rest next.
    fn wait(&mut self) -> u32 {
        loop {
            let line = self.answers.by_ref().lines().next().unwrap().unwrap();
            if let Some((_, pid)) = line.split_once("rests ") {
                return pid.parse().unwrap();
            }
            if let Some((_, masked)) = line.split_once("held ") {
                self.secrets.push(mask(&serde_json::from_str::<Vec<u8>>(masked).unwrap()));
            }
            if let Some((_, derived)) = line.split_once("derived ") {
                let (masked, used): (Vec<u8>, _) = serde_json::from_str(derived).unwrap();
                self.secrets.extend(search::derive(&mask(&masked), used));
            }
        }
    }

    fn order(&mut self, order: u8) -> u32 {
        self.process.stdin.as_mut().unwrap().write_all(&[order]).unwrap();
        self.wait()
    }

    fn image(&self) -> Image {
        Image::of(self.process.id())
    }

    /// Returns the secrets that it has listed, and the keys that are in its arena.
    fn secrets(&self) -> Secrets {
        let guarded = self.image().guarded;
        let slots = guarded.chunks(64).filter(|slot| slot[32..].starts_with(&MARK.to_le_bytes()));
        let alive = slots.map(|slot| &slot[..32]);
        Secrets::new(self.secrets.iter().map(Vec::as_slice).chain(alive))
    }

    /// Aborts it, and returns the memory in its core file, if this machine writes one to the working directory.
    fn dump(mut self) -> Option<Vec<u8>> {
        let all = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: libc::RLIM_INFINITY };
        let pid = self.process.id().cast_signed();
        // `wait` would close this first, and the process could drop its secrets before it is dumped.
        let _orders = self.process.stdin.take();
        // SAFETY: `all` is only read, and the process is this one's child.
        unsafe {
            libc::prlimit(pid, libc::RLIMIT_CORE, &all, std::ptr::null_mut());
            libc::kill(pid, libc::SIGABRT);
        }
        self.process.wait().ok().filter(ExitStatusExt::core_dumped)?;
        let mut files = fs::read_dir(self.dir.path()).ok()?.flatten();
        let core = files.find(|file| file.file_name().to_string_lossy().starts_with("core"))?;
        Some(search::core(&core.path()))
    }
}

impl Drop for Searched {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Lists the secrets that were overwritten, and takes orders.
fn rest() {
    for masked in NOTED.get().unwrap().lock().unwrap().drain(..) {
        println!("held {masked:?}");
    }
    for derived in DERIVED.get().unwrap().lock().unwrap().drain(..) {
        println!("derived {}", serde_json::to_string(&derived).unwrap());
    }
    let (mut pid, mut order) = (std::process::id(), [0]);
    while order != [CONTINUE] {
        println!("rests {pid}");
        io::stdin().read_exact(&mut order).unwrap();
        match order {
            [FORK] => pid = fork(),
            [SWAP] => page_out(),
            _ => {}
        }
    }
}

/// Returns the id of a child that waits until its parent ends.
fn fork() -> u32 {
    // SAFETY: the child only makes system calls.
    unsafe {
        let pid = libc::fork();
        if pid == 0 {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            libc::sleep(60);
            libc::_exit(0);
        }
        pid.try_into().unwrap()
    }
}

/// Asks the kernel to write all of this process to swap.
fn page_out() {
    for mapping in maps::of(std::process::id()).iter().filter(|mapping| mapping.has(&["wr"])) {
        let start = std::ptr::without_provenance_mut(mapping.range.start);
        // SAFETY: the advice changes no contents.
        unsafe { libc::madvise(start, mapping.range.len(), libc::MADV_PAGEOUT) };
    }
}

#[test]
fn secrets_are_in_guarded_memory_alone_and_nowhere_after_drop() {
    let Some(mut searched) = Searched::start(work) else { return };
    let (alive, forked) = (searched.image(), Image::of(searched.order(FORK)));
    searched.order(CONTINUE);
    let (dropped, secrets) = (searched.image(), searched.secrets());
    let kept = secrets.find(&alive.guarded).len();
    println!("{} secrets, {kept} of them kept", secrets.len());
    assert!(secrets.len() > 100 && kept > 10);
    assert_eq!(secrets.find(&alive.ordinary), NONE, "outside guarded memory");
    assert_eq!(secrets.find(&[forked.guarded, forked.ordinary].concat()), NONE, "after a fork");
    assert_eq!(secrets.find(&[dropped.guarded, dropped.ordinary].concat()), NONE, "after drop");
}

/// Leaves half of a key on the heap, at an odd address.
fn leave_on_the_heap() {
    black_box([&[1], &random::key().unwrap().expose()[9..25]].concat().leak());
}

#[test]
fn the_search_finds_keys_on_the_heap_on_the_stack_and_in_a_freed_slot() {
    #[inline(never)]
    fn leave_on_the_stack(key: &SecretKey) {
        let mut deep = [0; 64 << 10];
        deep[3..35].copy_from_slice(key.expose());
        black_box(&deep);
    }
    let careless = |_: &Path| {
        leave_on_the_heap();
        leave_on_the_stack(&random::key().unwrap());
        let mut slot = std::mem::ManuallyDrop::new(KeyCell::take().unwrap());
        random::fill(slot.get_mut()).unwrap();
        slot.region.give_back(slot.cell);
    };
    let Some(mut searched) = Searched::start(careless) else { return };
    searched.order(CONTINUE);
    let (image, secrets) = (searched.image(), searched.secrets());
    assert_eq!((secrets.find(&image.ordinary).len(), secrets.find(&image.guarded).len()), (2, 1));
}

#[test]
fn the_search_finds_a_subkey() {
    let careless = |_: &Path| {
        let key = random::key().unwrap();
        // The tag of an empty message is half of the one-time key, which the search would find.
        secretbox::seal(key.expose(), &[7; 24], &mut [7]);
        secretbox::derive(key.expose(), &[7; 16], Box::leak(Box::default()));
    };
    let Some(searched) = Searched::start(careless) else { return };
    assert_eq!(searched.secrets().find(&searched.image().ordinary).len(), 1);
}

/// Leaves one key behind, which shows that an image is of this process.
fn work_with_a_control(dir: &Path) -> impl Sized + use<> {
    leave_on_the_heap();
    work(dir)
}

#[test]
#[ignore = "needs core files in the working directory"]
fn a_core_file_has_no_secret() {
    let Some(searched) = Searched::start(work_with_a_control) else { return };
    let secrets = searched.secrets();
    let core = searched.dump().expect("this test needs core files in the working directory");
    assert_eq!(secrets.find(&core).len(), 1, "the control alone");
}

/// gdb reads the memory itself, so it does not share the kernel's code that leaves guarded pages out.
#[test]
#[ignore = "needs gdb"]
fn a_dump_by_gcore_has_no_secret() {
    let Some(searched) = Searched::start(work_with_a_control) else { return };
    let (secrets, pid) = (searched.secrets(), searched.process.id().to_string());
    let prefix = searched.dir.path().join("dump");
    let output = Command::new("gcore")
        .arg("-o")
        .arg(&prefix)
        .arg(&pid)
        .output()
        .expect("this test needs gdb");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "this test needs gdb, and the right to attach: {said}");
    let dump = search::core(&prefix.with_extension(pid));
    assert_eq!(secrets.find(&dump).len(), 1, "the control alone");
}

#[test]
#[ignore = "by hand: needs root, and gives the machine a swap file for some seconds"]
fn swap_has_no_secret() {
    struct Swap(PathBuf);
    impl Swap {
        fn run(&self, script: &str) -> Vec<u8> {
            let output = Command::new("sh").args(["-ec", script]).arg(&self.0).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            output.stdout
        }
    }
    impl Drop for Swap {
        fn drop(&mut self) {
            let _ = Command::new("swapoff").arg(&self.0).status();
        }
    }
    let Some(mut searched) = Searched::start(work_with_a_control) else { return };
    let (secrets, swap) = (searched.secrets(), Swap(searched.dir.path().join("swap")));
    swap.run(r#"umask 077; head -c 64M /dev/zero >"$0"; mkswap "$0"; swapon -p 32767 "$0""#);
    searched.order(SWAP);
    let swapped = swap.run(r#"sleep 2; dd if="$0" bs=1M iflag=direct"#);
    assert_eq!(secrets.find(&swapped).len(), 1, "the control alone");
}
