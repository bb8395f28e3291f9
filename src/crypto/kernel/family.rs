//! Identifies processors on which dependent steps run faster on integers than in vectors.
//!
//! Each of a subkey's 320 steps depends on the previous one, so only latency matters. If a vector step takes two
//! cycles, the integer units are faster even though they need more steps.

use core::fmt;

/// The vendor and design that a processor reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Family {
    vendor: [u8; 12],
    family: u32,
    model: u32,
}

impl Family {
    /// From the registers EBX, EDX and ECX of CPUID's leaf 0, and EAX of leaf 1.
    pub(super) const fn new([b, d, c]: [u32; 3], signature: u32) -> Self {
        let mut vendor = [0; 12];
        let words = [b.to_le_bytes(), d.to_le_bytes(), c.to_le_bytes()];
        vendor.copy_from_slice(words.as_flattened());
        let (base, model) = (signature >> 8 & 0xf, signature >> 4 & 0xf);
        // Family and model continue in the extended bits if these are full.
        let family = if base == 0xf { base + (signature >> 20 & 0xff) } else { base };
        let high = if base == 0xf || base == 6 { signature >> 12 & 0xf0 } else { 0 };
        Self { vendor, family, model: high | model }
    }

    /// Returns `true` if such steps were measured to be faster on integers than in vectors.
    pub(super) fn chains_on_integers(self) -> bool {
        // Zen 5: 63 ns instead of 123.
        self.vendor == *b"AuthenticAMD" && self.family == 0x1a
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { vendor, family, model } = self;
        write!(f, "{} family {family} model {model}", vendor.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_processors_are_told_apart() {
        let amd = [0x6874_7541, 0x6974_6e65, 0x444d_4163];
        let intel = [0x756e_6547, 0x4965_6e69, 0x6c65_746e];
        for (vendor, signature, name, integers) in [
            (amd, 0x00b0_0f21, "AuthenticAMD family 26 model 2", true), // Zen 5
            (amd, 0x00b4_0f40, "AuthenticAMD family 26 model 68", true), // Zen 5, for desktops
            (amd, 0x00a1_0f11, "AuthenticAMD family 25 model 17", false), // Zen 4
            (amd, 0x00a0_0f11, "AuthenticAMD family 25 model 1", false), // Zen 3
            (amd, 0x0080_0f12, "AuthenticAMD family 23 model 1", false), // Zen 1
            (intel, 0x0006_06a6, "GenuineIntel family 6 model 106", false), // Ice Lake, for servers
            (intel, 0x0008_06f8, "GenuineIntel family 6 model 143", false), // Sapphire Rapids
            (intel, 0x000c_06f2, "GenuineIntel family 6 model 207", false), // Emerald Rapids
            (intel, 0x0005_0657, "GenuineIntel family 6 model 85", false), // Cascade Lake
        ] {
            let family = Family::new(vendor, signature);
            assert_eq!((&*family.to_string(), family.chains_on_integers()), (name, integers));
        }
    }
}
