//! Finds the first instruction whose branch, address or division differs between two traces.

use std::collections::HashMap;
use std::ffi::CStr;
use std::fmt;

use iced_x86::Register::{self, *};
use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory, Mnemonic};

use super::step::Step;

/// The registers of a [`Step`].
const REGISTERS: [Register; 16] =
    [R8, R9, R10, R11, R12, R13, R14, R15, RDI, RSI, RBP, RBX, RDX, RAX, RCX, RSP];
const ADDRESS: usize = 16;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Dependence {
    Branch,
    Address,
    Division,
}

pub(super) struct Leak {
    pub(super) dependence: Dependence,
    at: i64,
}

pub(super) fn traces(one: &[Step], other: &[Step]) -> Result<(), Leak> {
    let (mut known, mut at) = (HashMap::new(), one[0][ADDRESS]);
    for (one, other) in one.iter().zip(other) {
        if one[ADDRESS] != other[ADDRESS] {
            return Err(Leak { dependence: Dependence::Branch, at });
        }
        at = one[ADDRESS];
        for &(dependence, register) in known.entry(at).or_insert_with(|| sensitive(at)).iter() {
            // A vector of indices is not recorded, so it counts as a leak.
            let place = REGISTERS.iter().position(|it| *it == register.full_register());
            if register.is_vector_register() || place.is_some_and(|n| one[n] != other[n]) {
                return Err(Leak { dependence, at });
            }
        }
    }
    if one.len() == other.len() { Ok(()) } else { Err(Leak { dependence: Dependence::Branch, at }) }
}

/// Returns the registers on which the time of the instruction at this address depends.
fn sensitive(at: i64) -> Vec<(Dependence, Register)> {
    // SAFETY: a fork of this process has executed this code, so it is mapped here too. Constants follow its last page.
    let bytes = unsafe { *(at as *const [u8; 15]) };
    let instruction = Decoder::new(64, &bytes, DecoderOptions::NONE).decode();
    assert!(!instruction.is_invalid(), "unknown instruction: {bytes:02x?}");
    let mut factory = InstructionInfoFactory::new();
    let info = factory.info(&instruction);
    let addressing = info.used_memory().iter().flat_map(|it| [it.base(), it.index()]);
    let mut found = Vec::from_iter(addressing.map(|it| (Dependence::Address, it)));
    if matches!(instruction.mnemonic(), Mnemonic::Div | Mnemonic::Idiv) {
        found.extend(info.used_registers().iter().map(|it| (Dependence::Division, it.register())));
    }
    found
}

impl fmt::Display for Dependence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Branch => "branch",
            Self::Address => "address",
            Self::Division => "division",
        })
    }
}

impl fmt::Display for Leak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // SAFETY: zeros are a valid `Dl_info`. After a success, it has the name of a loaded file.
        let (file, base) = unsafe {
            let mut info: libc::Dl_info = std::mem::zeroed();
            assert_ne!(libc::dladdr(self.at as *const _, &raw mut info), 0);
            (CStr::from_ptr(info.dli_fname), info.dli_fbase as i64)
        };
        let (dependence, offset) = (self.dependence, self.at - base);
        write!(f, "a secret decides the {dependence} at `addr2line -Cfie {file:?} {offset:#x}`")
    }
}
