//! The steps of a history on a simulated disk, each with the fault that it may meet.

use nodeseal::fs::{Fault, Loss, SimFs};

/// One step. The target defines the meaning of its action and argument.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub action: u8,
    pub argument: u8,
    /// A step with a fault is the last of its process, even if the fault is never reached.
    pub fault: Option<Fault>,
    /// The position of the fault.
    pub at: u16,
    /// Chooses between a kill and the power cuts.
    end: u8,
}

impl Step {
    /// The number of input bytes in a step. It is fixed, so that a mutation leaves the other steps alone.
    pub const LEN: usize = 6;

    /// Reads an input as steps.
    pub fn all(input: &[u8]) -> impl Iterator<Item = Self> {
        input.chunks_exact(Self::LEN).map(|bytes| Self {
            action: bytes[0],
            argument: bytes[1],
            fault: bytes[2]
                .checked_sub(0x80)
                .map(|n| Fault::ALL[usize::from(n) % Fault::ALL.len()]),
            at: u16::from_le_bytes([bytes[3], bytes[4]]),
            end: bytes[5],
        })
    }

    /// Returns the input for a step. `fault` chooses the fault, its position and the end of the process at once.
    #[must_use]
    pub fn encode(action: u8, argument: u8, fault: Option<u8>) -> [u8; Self::LEN] {
        let n = fault.unwrap_or(0);
        [action, argument, fault.map_or(0, |n| n | 0x80), n.wrapping_mul(37), 0, n]
    }

    /// Injects the fault into one of the next `operations`.
    pub fn inject(self, disk: &SimFs, operations: u16) {
        if let Some(fault) = self.fault {
            disk.inject(u64::from(self.at % operations), fault);
        }
    }

    /// Returns `true` if the step succeeded.
    ///
    /// # Panics
    ///
    /// Panics if it failed without a fault.
    pub fn acknowledged<T>(self, result: nodeseal::Result<T>) -> bool {
        result.inspect_err(|error| assert!(self.fault.is_some(), "{self:?}: {error:?}")).is_ok()
    }

    /// Returns the disk as the next process finds it.
    #[must_use]
    pub fn survivor(self, disk: &SimFs) -> SimFs {
        match Loss::ALL.get(usize::from(self.end) % (Loss::ALL.len() + 1)) {
            Some(loss) => disk.after_power_cut(*loss, u64::from(self.end)),
            None => disk.after_kill(),
        }
    }
}
