//! An X.509 certificate in DER, against a second parser that is more lenient than the library's.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::fuzzing::swarm_certificate;
use nodeseal_fuzz::manager::{CERTIFICATE, ROOT, der};

const INTEGER: u8 = 2;

/// All that the CA has signed: its own certificate and the node's.
static GENUINE: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| [ROOT, CERTIFICATE].map(der));

struct Element<'a> {
    whole: &'a [u8],
    value: &'a [u8],
}

fn next<'a>(input: &mut &'a [u8]) -> Option<Element<'a>> {
    let bytes: &'a [u8] = input;
    let tag = match *bytes.first()? & 0x1f {
        0x1f => 2 + bytes[1..].iter().position(|byte| *byte < 0x80)?,
        _ => 1,
    };
    let first = usize::from(*bytes.get(tag)?);
    let head = tag + 1 + first.saturating_sub(0x80);
    let mut len = if first < 0x80 { first } else { 0 };
    for digit in bytes.get(tag + 1..head)? {
        len = len.checked_mul(256)? + usize::from(*digit);
    }
    let (whole, rest) = bytes.split_at_checked(head.checked_add(len)?)?;
    *input = rest;
    Some(Element { whole, value: &whole[head..] })
}

struct Fields<'a> {
    signed: &'a [u8],
    issuer: &'a [u8],
    dates: [&'a [u8]; 2],
    subject: &'a [u8],
}

/// Finds the fields as RFC 5280, 4.1 orders them.
fn fields(mut bytes: &[u8]) -> Option<Fields<'_>> {
    let mut parts = next(&mut bytes)?.value;
    let Element { whole: signed, value: mut rest } = next(&mut parts)?;
    // The optional version, the serial number and the algorithm.
    for _ in 0..2 + usize::from(*rest.first()? != INTEGER) {
        next(&mut rest)?;
    }
    let issuer = next(&mut rest)?.whole;
    let mut validity = next(&mut rest)?.value;
    let dates = [next(&mut validity)?.value, next(&mut validity)?.value];
    Some(Fields { signed, issuer, dates, subject: next(&mut rest)?.whole })
}

fuzz_target!(|data: &[u8]| {
    let is_genuine = GENUINE.iter().any(|genuine| genuine.as_slice() == data);
    let Ok((dates, is_workers, passes)) = swarm_certificate(data, &GENUINE[0]) else {
        assert!(!is_genuine, "a genuine certificate is refused");
        return;
    };
    let found = fields(data).expect("the library accepts what is not DER");
    for (date, stored) in dates.iter().zip(found.dates) {
        // The short form omits the century.
        let digits = date.replace(['-', 'T', ':'], "");
        assert!(stored.len() >= 13 && digits.as_bytes().ends_with(stored), "{date}: {stored:?}");
    }
    assert_eq!(is_workers, String::from_utf8_lossy(found.subject).contains("swarm-worker"));
    let [root, node] = GENUINE.each_ref().map(|genuine| fields(genuine).expect("DER"));
    assert!(passes || !is_genuine, "a genuine signature is refused");
    // The signature of another issuer, such as an intermediate CA, is not checked.
    if passes && found.issuer == root.subject {
        assert!(found.signed == root.signed || found.signed == node.signed, "a forgery passes");
    }
});
