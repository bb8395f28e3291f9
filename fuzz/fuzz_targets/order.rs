//! An order or a report that is read is written and read again as the same, and its text forges no line. No error quotes a key.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal_openraft10::order::{Order, Report};

fuzz_target!(|data: &[u8]| {
    let shown = match Order::from_json(data) {
        Ok(order) => {
            let json = order.to_json().expect("its path was text");
            // Bytes take up to four times the room of a string.
            if let Ok(again) = Order::from_json(json.expose()) {
                assert_eq!(again.to_json().expect("as before").expose(), json.expose());
            } else {
                assert!(json.len() > nodeseal_openraft10::order::MAX_ORDER);
            }
            format!("{order} {order:?}")
        }
        Err(failure) => format!("{failure} {failure:?}"),
    };
    assert!(!shown.contains(char::is_control) && !shown.contains("SWMKEY-1-"), "{shown}");

    if let Ok(report) = Report::from_json(data) {
        let again = Report::from_json(report.to_json().expect("its path was text").expose());
        let text = report.to_string();
        assert_eq!(again.expect("it reads back").to_string(), text);
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
        assert_eq!(
            text.lines().skip(1).filter(|it| it.starts_with("node ")).count(),
            report.nodes.len()
        );
    }
});
