//! The text of a manifest: what parses prints to the same bytes, in bounded memory.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::Error;
use nodeseal::swarm::Manifest;

fuzz_target!(|data: &[u8]| match Manifest::parse(data) {
    Ok(manifest) => {
        assert_eq!(manifest.to_text().as_bytes(), data);
        let lines = data.iter().filter(|byte| **byte == b'\n').count();
        assert!(manifest.records() <= lines as u64);
    }
    Err(Error::EarlierRelease { .. }) => {
        assert!(data.starts_with(b"nodeseal-swarm-attestation 1\n"));
    }
    Err(error) => {
        assert!(matches!(error, Error::Corrupted { .. } | Error::Unsupported { .. }));
    }
});
