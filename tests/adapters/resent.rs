//! Pieces of a snapshot that are sent more than once.

use nodeseal::fs::SimFs;
use nodeseal_testkit::Random;

use super::{Receiver, on, state};

#[tokio::test]
async fn a_piece_may_come_again_and_a_transfer_may_begin_again() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 5500);
    for order in [
        &[0, 1, 2, 3, 4, 5][..],
        // The reply to one was lost.
        &[0, 0, 1, 2, 2, 2, 3, 4, 5, 5],
        // A longer failure: all again.
        &[0, 1, 2, 0, 1, 2, 3, 4, 5],
        &[0, 1, 2, 3, 4, 5, 0, 1, 2, 3, 4, 5],
        // The network delivered old pieces late.
        &[0, 1, 2, 0, 3, 1, 4, 2, 5],
        &[0, 1, 2, 1, 0, 3, 4, 0, 5],
    ] {
        let mut receiver = Receiver::begin(&snapshots).await;
        for n in order {
            receiver.piece(&sent, *n).await.unwrap();
        }
        assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent, "{order:?}");
    }
}

/// A server cancels a call when its client disconnects, even during a piece.
#[tokio::test]
async fn a_caller_that_gives_up_leaves_no_half_piece() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 200_000);
    let mut receiver = Receiver::begin(&snapshots).await;
    let mut given_up = 0;
    let mut random = Random::new(5);
    for n in 0..200 {
        loop {
            let received = receiver.piece(&sent, n);
            let soon = async {
                for _ in 0..random.below(3) {
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                biased;
                () = soon => given_up += 1,
                received = received => {
                    received.unwrap();
                    break;
                }
            }
        }
    }
    assert!(given_up > 10);
    assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent);
}
