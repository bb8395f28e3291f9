//! A software TPM for a single test.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tss_esapi::handles::PcrHandle;
use tss_esapi::interface_types::algorithm::HashingAlgorithm;
use tss_esapi::interface_types::session_handles::AuthSession;
use tss_esapi::structures::DigestValues;
use tss_esapi::{Context, TctiNameConf};

use crate::bus::frame;

/// Starts `swtpm` without the files that it would inherit: among them may be a connection of another test, since those
/// of the TPM's C library are not closed on exec, and its TPM would wait for the end of it.
const CLEAN_START: &str = r#"
for fd in /proc/self/fd/*; do
    fd=${fd##*/}
    if [ "$fd" -gt 2 ]; then exec {fd}>&-; fi
done
exec swtpm "$@""#;

/// A running `swtpm`, killed when it is dropped.
pub(crate) struct Device {
    state: TempDir,
    pub(crate) port: u16,
    process: Child,
}

impl Device {
    /// Starts a new TPM, whose firmware is measured.
    pub(crate) fn start() -> Self {
        let device = Self::with_state(tempfile::tempdir().unwrap());
        device.extend(PcrHandle::Pcr4, "firmware");
        device
    }

    /// Starts the TPM whose state is in this directory.
    pub(crate) fn with_state(state: TempDir) -> Self {
        let version = Command::new("swtpm").arg("--version").stdout(Stdio::null()).status();
        assert!(version.is_ok(), "this test needs swtpm");
        // Another program may take a port before swtpm does.
        let started = (0..20).find_map(|_| {
            let port = free_ports();
            run(state.path(), port).map(|process| (port, process))
        });
        let (port, process) = started.unwrap();
        Self { state, port, process }
    }

    pub(crate) fn tcti(&self) -> String {
        tcti(self.port)
    }

    /// Simulates a power cut.
    pub(crate) fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Starts it again after a stop, with the same seeds and counters, and only the firmware in its PCRs.
    pub(crate) fn restart(&mut self) {
        self.process = run(self.state.path(), self.port).unwrap();
        self.extend(PcrHandle::Pcr4, "firmware");
    }

    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.process.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }

    /// Extends PCR 11, as a boot does with the software that it starts.
    pub(crate) fn measure(&self, software: &str) {
        self.extend(PcrHandle::Pcr11, software);
    }

    fn extend(&self, pcr: PcrHandle, software: &str) {
        let mut digests = DigestValues::new();
        let digest = Sha256::digest(software).as_slice().try_into().unwrap();
        digests.set(HashingAlgorithm::Sha256, digest);
        self.connect().pcr_extend(pcr, digests).unwrap();
    }

    /// Sends a command as it is, and returns the answer.
    pub(crate) fn command(&self, command: &[u8]) -> Vec<u8> {
        let mut tpm = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        tpm.write_all(command).unwrap();
        frame(&mut tpm).unwrap()
    }

    /// Connects as another program does that may use the TPM.
    pub(crate) fn connect(&self) -> Context {
        let mut context = Context::new(self.tcti().parse::<TctiNameConf>().unwrap()).unwrap();
        context.set_sessions((Some(AuthSession::Password), None, None));
        context
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // The test may have stopped it.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) fn tcti(port: u16) -> String {
    format!("swtpm:host=127.0.0.1,port={port}")
}

/// Returns a port that is free and whose successor is, where the TCTI expects the control channel.
///
/// They are below those that the system gives to connections, so that a TPM can have them again after a restart.
pub(crate) fn free_ports() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let pair = std::process::id() * 64 + NEXT.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(20_000 + pair % 5_000 * 2).unwrap();
        if [port, port + 1].iter().all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            return port;
        }
    }
}

/// Starts the program, and waits until it listens. Returns `None` if a port is in use.
fn run(state: &Path, port: u16) -> Option<Child> {
    let (state, pid) = (state.display(), state.join("pid"));
    let _ = std::fs::remove_file(&pid);
    let mut process = Command::new("bash")
        .args(["-c", CLEAN_START, "swtpm"])
        .args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"])
        .args(["--tpmstate", &format!("dir={state}")])
        .args(["--server", &format!("type=tcp,port={port}")])
        .args(["--ctrl", &format!("type=tcp,port={}", port + 1)])
        .args(["--pid", &format!("file={}", pid.display())])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    while !pid.exists() {
        if process.try_wait().unwrap().is_some() {
            return None;
        }
        sleep(Duration::from_millis(2));
    }
    Some(process)
}
