//! A virtual machine whose memory is restored: the process repeats its state, and only the kernel's generator is new.

use std::mem::ManuallyDrop;
use std::ptr;

use nodeseal::grant::{Assignment, AssignmentChange, NodeKey, Outbox, Position, Scope};
use nodeseal::id::SecretId;
use nodeseal::secret::SecretBytes;

use super::{alone, me};

fn carrying(byte: u8) -> Assignment {
    let payload = SecretBytes::from(&[byte; 64][..]);
    let changes = vec![AssignmentChange::secret(SecretId::new("s").unwrap(), 1, payload)];
    Assignment::new(me().node_id().clone(), Scope::Complete, Position::default(), changes)
}

/// Returns what `outbox` seals as one and the same message, before and after its memory is restored.
fn sealed_twice(outbox: &mut Outbox) -> [Vec<u8>; 2] {
    [0x00, 0xff].map(|byte| {
        // SAFETY: the copy is never dropped. After the first message, sealing frees nothing that the outbox owns.
        let mut copy = ManuallyDrop::new(unsafe { ptr::read(outbox) });
        copy.seal(&carrying(byte)).unwrap()
    })
}

#[test]
fn a_restored_outbox_repeats_no_keystream() {
    let _alone = alone();
    let key = NodeKey::generate().unwrap();
    let mut inbox = key.inbox(&me()).unwrap();
    let mut outbox = key.card().outbox_v2(&me(), inbox.session()).unwrap();
    inbox.open(&outbox.seal(&carrying(1)).unwrap()).unwrap();
    let [before, after] = sealed_twice(&mut outbox);
    let difference: Vec<u8> = before.iter().zip(&after).map(|(a, b)| a ^ b).collect();
    assert!(!difference.windows(8).any(|run| run == [0xff; 8]), "the payloads show through");
    assert_eq!(inbox.open(&after).unwrap().encode().expose(), carrying(0xff).encode().expose());
    assert!(inbox.open(&before).is_err());
}
