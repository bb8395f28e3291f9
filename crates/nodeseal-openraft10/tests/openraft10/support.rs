//! Helpers that the tests share: a state machine, a network, nodes.
#![allow(dead_code, reason = "no test needs all of it")]

pub mod machine;
pub mod network;
pub mod node;

use std::time::Duration;

/// Waits until `what` holds.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it does not come: {what}");
}
