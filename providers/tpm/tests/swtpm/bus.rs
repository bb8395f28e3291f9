//! An attacker between the processor and its TPM.

use std::io::{Read, Write, copy};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::spawn;

use crate::device::{Device, free_ports, tcti};

/// Codes of commands, as they are on the bus.
pub(crate) const NV_INCREMENT: [u8; 4] = [0, 0, 1, 0x34];
pub(crate) const NV_READ: [u8; 4] = [0, 0, 1, 0x4e];
pub(crate) const NV_READ_PUBLIC: [u8; 4] = [0, 0, 1, 0x69];
pub(crate) const START_SESSION: [u8; 4] = [0, 0, 1, 0x76];
pub(crate) const UNSEAL: [u8; 4] = [0, 0, 1, 0x5e];

/// The handle in place of a key that is left out.
pub(crate) const NO_KEY: [u8; 4] = [0x40, 0, 0, 7];

/// Passes on what it reads, in both directions.
pub(crate) struct Bus {
    port: u16,
    read: Arc<Mutex<Vec<u8>>>,
}

/// Answers a command of this code. It can ask the TPM.
type Answer = fn(code: [u8; 4], command: &[u8], tpm: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Vec<u8>;

impl Bus {
    pub(crate) fn new(device: &Device, answer: Answer) -> Self {
        let port = free_ports();
        let commands = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let control = TcpListener::bind(("127.0.0.1", port + 1)).unwrap();
        let (to_commands, to_control) = (device.port, device.port + 1);
        spawn(move || {
            for client in control.incoming() {
                let tpm = TcpStream::connect(("127.0.0.1", to_control)).unwrap();
                join(client.unwrap(), tpm);
            }
        });
        let read = Arc::<Mutex<Vec<u8>>>::default();
        let log = Arc::clone(&read);
        spawn(move || {
            for client in commands.incoming() {
                let mut client = client.unwrap();
                let mut tpm = TcpStream::connect(("127.0.0.1", to_commands)).unwrap();
                let mut ask = |command: &[u8]| {
                    tpm.write_all(command).unwrap();
                    frame(&mut tpm).unwrap()
                };
                while let Some(command) = frame(&mut client) {
                    let code = command[6..10].try_into().unwrap();
                    let answer = answer(code, &command, &mut ask);
                    log.lock().unwrap().extend([command, answer.clone()].concat());
                    client.write_all(&answer).unwrap();
                }
            }
        });
        Self { port, read }
    }

    pub(crate) fn tcti(&self) -> String {
        tcti(self.port)
    }

    pub(crate) fn has_read(&self, bytes: &[u8]) -> bool {
        self.read.lock().unwrap().windows(bytes.len()).any(|window| window == bytes)
    }
}

/// Reads a command or an answer. Its length is after its first two bytes.
pub(crate) fn frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut frame = vec![0; 10];
    stream.read_exact(&mut frame).ok()?;
    let length = u32::from_be_bytes(frame[2..6].try_into().unwrap());
    frame.resize(usize::try_from(length).unwrap(), 0);
    stream.read_exact(&mut frame[10..]).ok()?;
    Some(frame)
}

fn join(mut client: TcpStream, mut tpm: TcpStream) {
    let (mut from_tpm, mut to_client) = (tpm.try_clone().unwrap(), client.try_clone().unwrap());
    spawn(move || copy(&mut from_tpm, &mut to_client));
    let _ = copy(&mut client, &mut tpm);
    let _ = tpm.shutdown(std::net::Shutdown::Both);
}
