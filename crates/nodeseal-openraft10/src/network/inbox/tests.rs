//! The time is virtual.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tokio::time::sleep;

use super::super::test_types::Plain;
use super::*;

#[tokio::test(start_paused = true)]
async fn a_call_is_dropped_once_its_caller_has_stayed_away_or_the_node_has_stopped() {
    let (inbox, has_ended) = (Inbox::<Plain>::default(), Arc::new(AtomicBool::new(false)));
    let keep = |id| {
        let has_ended = Arc::clone(&has_ended);
        inbox.keep(id, Held::Ticket, move || has_ended.load(SeqCst));
    };
    let held = || Vec::from_iter(inbox.calls().all.iter().map(|it| it.0));
    keep(1);
    sleep(AWAY / 2).await;
    keep(2);
    assert_eq!(held(), [1, 2]);
    sleep(AWAY * 3 / 4).await;
    assert_eq!(held(), [2]);
    sleep(AWAY).await;
    assert_eq!(Arc::strong_count(&has_ended), 1, "an empty inbox has no task");

    keep(3);
    has_ended.store(true, SeqCst);
    sleep(2 * LOOK).await;
    assert_eq!(held(), [0; 0]);
}

#[tokio::test]
async fn room_for_a_long_request_is_made_by_dropping_no_more_than_it_needs() {
    let inbox = Inbox::<Plain>::default();
    for (id, len) in [(1, BYTES / 4), (2, BYTES / 4), (3, BYTES / 4), (4, BYTES * 2 / 3)] {
        inbox.keep(id, Held::Work(Box::pin(core::future::pending()), len), || false);
    }
    assert_eq!([1, 2, 3, 4].map(|id| inbox.take(id).is_some()), [false, false, true, true]);
}

#[test]
fn only_the_latest_replies_are_kept() {
    let inbox = Inbox::<Plain>::default();
    (0..=REPLIES as u64).for_each(|id| inbox.note_reply(id, &[1]));
    assert_eq!([0, 1].map(|id| inbox.replied(id)), [None, Some(vec![1])]);
}
