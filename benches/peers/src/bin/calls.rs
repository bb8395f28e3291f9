//! Seals or opens so many messages, for programs that count a process's instructions: `benches/peers/instructions`.
//!
//! `calls NAME [batch-]seal|[batch-]open SIZE COUNT`; of nodeseal the fastest kernel. A batch has 32 records.

use std::hint::black_box;
use std::process::ExitCode;

use nodeseal::hazmat;
use nodeseal_peers::{KEY_LEN, NONCE_LEN, batches, on, peers};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [name, call, size, count] = &words[..] else { return usage() };
    let (Ok(size), Ok(count)) = (size.parse::<usize>(), count.parse::<u32>()) else {
        return usage();
    };
    if let Some(call) = call.strip_prefix("batch-") {
        return batch(name, call, size, count);
    }
    let Some(peer) = peers(&[1; KEY_LEN]).into_iter().find(|peer| peer.name() == name) else {
        return usage();
    };
    let nonce = [2; NONCE_LEN];
    let (plain, mut sealed) = (vec![3; size], vec![3; size]);
    let tag = peer.seal(&nonce, &plain, &mut sealed);
    let mut target = sealed.clone();
    on(peer.kernel().unwrap_or(hazmat::kernel()), || {
        for _ in 0..count {
            match &**call {
                "seal" => {
                    black_box(peer.seal(&nonce, &plain, &mut target));
                }
                "open" => {
                    // Opening in place needs a fresh copy of the message, which counts equally for every implementation.
                    target.copy_from_slice(&sealed);
                    assert!(peer.open(&nonce, &tag, &sealed, &mut target), "it was sealed above");
                }
                _ => return usage(),
            }
        }
        ExitCode::SUCCESS
    })
}

fn batch(name: &str, call: &str, size: usize, count: u32) -> ExitCode {
    let Some(mut batch) = batches(32, size).into_iter().find(|batch| batch.name() == name) else {
        return usage();
    };
    for _ in 0..count {
        match call {
            "seal" => batch.seal(),
            "open" => {
                batch.restore();
                assert!(batch.open(), "it was sealed when it was made");
            }
            _ => return usage(),
        }
    }
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    eprintln!("usage: calls NAME [batch-]seal|[batch-]open SIZE COUNT");
    ExitCode::from(2)
}
