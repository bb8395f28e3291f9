//! Nodes that share a token, one of which restarts with an old PIN. SoftHSM never announces the last try.

use std::fs;

use nodeseal::keyring::WayError;
use nodeseal_pkcs11::PinRefusal;

use crate::hsm::{PIN, other_user, with_softhsm};

#[test]
#[ignore = "needs SoftHSM"]
fn a_restart_loop_costs_one_try_and_other_nodes_keep_working() {
    with_softhsm("restarts::a_restart_loop_costs_one_try_and_other_nodes_keep_working", |hsm| {
        let file = |node: &str| hsm.tokens().with_file_name(node);
        let (module, slot) = other_user("t");
        // Returns the refusal, and whether the token has seen a wrong PIN since the last right one.
        let start = |node, pin| {
            let provider = hsm.recording_in("t", pin, node);
            let (done, token) = (provider.generate_key(), module.get_token_info(slot).unwrap());
            assert_eq!(provider.pin_refusal().is_some(), matches!(done, Err(WayError::Refused(_))));
            assert_eq!(provider.pin_refusal().is_none(), done.is_ok());
            assert!(!token.user_pin_final_try());
            (provider.pin_refusal(), token.user_pin_count_low())
        };
        assert_eq!(start("a", "4321"), (Some(PinRefusal::Wrong), true));
        for _ in 0..3 {
            assert_eq!(start("b", PIN), (None, false));
            assert_eq!(start("a", "4321"), (Some(PinRefusal::Recorded), false));
        }

        assert_eq!(start("c", "another wrong PIN").0, Some(PinRefusal::Wrong));
        assert_eq!(fs::read(file("a")).unwrap(), fs::read(file("c")).unwrap());

        assert_eq!(start("a", PIN).0, Some(PinRefusal::Recorded));
        fs::remove_file(file("a")).unwrap();
        assert_eq!(start("a", PIN), (None, false));
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn no_pin_is_tried_whose_refusal_could_not_be_recorded() {
    with_softhsm("restarts::no_pin_is_tried_whose_refusal_could_not_be_recorded", |hsm| {
        let provider = hsm.recording_in("t", "4321", "no/file");
        assert!(matches!(provider.generate_key(), Err(WayError::Refused(_))));
        let (module, slot) = other_user("t");
        assert!(!module.get_token_info(slot).unwrap().user_pin_count_low());
    });
}
