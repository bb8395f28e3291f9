//! Fuzzes plaintext and sealed assignments, and a node's replies: what decodes encodes to the
//! same bytes. The first byte chooses: an assignment, one that is first sealed by the target, a sealed
//! one as it is, a node's progress, an audit event.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::Error;
use nodeseal::audit::Event;
use nodeseal::grant::NodeKey;
use nodeseal::grant::{Assignment, NodeProgress};
use nodeseal::key::Identity;
use nodeseal_fuzz::split_mode;

fn known(error: &Error) -> bool {
    matches!(
        error,
        Error::Corrupted { .. }
            | Error::Unsupported { .. }
            | Error::Unauthentic
            | Error::OutOfOrder { .. }
    )
}

fuzz_target!(|data: &[u8]| {
    let key = NodeKey::from_bytes(&[7; 32]).expect("32 bytes");
    let (mode, data) = split_mode(data);
    match mode % 5 {
        0 => match Assignment::decode(data) {
            Ok(assignment) => assert_eq!(assignment.encode().expose(), data),
            Err(error) => assert!(known(&error)),
        },
        1 => {
            if let Ok(assignment) = Assignment::decode(data) {
                let me = Identity::new("prod", assignment.node.as_str()).expect("an id");
                let mut inbox = key.inbox(&me).expect("a session");
                let mut outbox = key.card().outbox_v2(&me, inbox.session()).expect("set up");
                for _ in 0..2 {
                    let sealed = outbox.seal(&assignment).expect("sealed");
                    assert_eq!(inbox.open(&sealed).expect("opened").encode().expose(), data);
                }
            }
        }
        2 => {
            let me = Identity::new("prod", "w1").expect("names");
            let opened = key.inbox(&me).expect("a session").open(data);
            assert!(known(&opened.expect_err("sealed for a session that was drawn just now")));
        }
        3 => match NodeProgress::decode(data) {
            Ok(progress) => assert_eq!(progress.encode(), data),
            Err(error) => assert!(known(&error)),
        },
        _ => match Event::decode(data) {
            Ok(event) => {
                assert_eq!(event.encode(), data);
                assert!(!event.to_string().contains('\n'), "an event is one line");
            }
            Err(error) => assert!(known(&error)),
        },
    }
});
