//! What no real server does on request.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::*;

const TOKEN: &str = "hvs.the-token";
const KEY: &str = r#"{"data":{"type":"aes256-gcm96","latest_version":1}}"#;
const BLOB: &[u8] = b"vault:v1:AAAA";
/// The answer with the test's secret.
const PLAIN: &str = r#"{"data":{"plaintext":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="}}"#;

/// Returns the address of a server that gives `answer`'s status line and body, and the requests that it gets.
pub(crate) fn serve(
    answer: impl Fn(&str) -> (String, String) + Send + 'static,
) -> (String, Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut request) = (BufReader::new(stream.unwrap()), String::new());
            while stream.read_line(&mut request).unwrap() > 2 {}
            let head = request.to_lowercase();
            let len = head.lines().find_map(|it| it.strip_prefix("content-length: "));
            let len = len.map_or(0, |it| it.parse().unwrap());
            stream.by_ref().take(len).read_to_string(&mut request).unwrap();
            let (status, body) = answer(&request);
            drop(sender.send(request));
            let head =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}", body.len());
            drop(write!(stream.get_mut(), "{head}\r\n\r\n{body}"));
        }
    });
    (address, requests)
}

fn with_token(address: &str) -> (TransitProvider, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    write(file.path(), TOKEN);
    (TransitProvider::new(address, "k", Login::token_file(file.path())), file)
}

fn always(status: &str, body: &str) -> (String, Receiver<String>) {
    let answer = (status.to_owned(), body.to_owned());
    serve(move |_| answer.clone())
}

#[test]
fn the_namespace_and_the_mounts_reach_every_request() {
    let (address, requests) = serve(|request| match request.contains("/login") {
        true => ("200 OK".into(), format!(r#"{{"auth":{{"client_token":"{TOKEN}"}}}}"#)),
        false => ("200 OK".into(), PLAIN.into()),
    });
    let (_, file) = with_token(&address);
    let provider =
        TransitProvider::new(&format!("{address}/"), "k", Login::app_role("r", file.path()));
    assert!(opens(&provider.namespace("a/b/").mount("/x/y").login_mount("z"), BLOB));
    for path in ["POST /v1/auth/z/login ", "POST /v1/x/y/decrypt/k "] {
        let request = requests.recv().unwrap();
        assert!(
            request.starts_with(path) && request.contains("x-vault-namespace: a/b\r"),
            "{request}"
        );
    }
}

#[test]
fn a_redirect_is_not_followed() {
    let (target, reached) = always("200 OK", PLAIN);
    for status in [301, 302, 307, 308] {
        let (address, _) =
            always(&format!("{status} Moved\r\nlocation: {target}/v1/transit/decrypt/k"), "");
        assert!(is_gone(with_token(&address).0.unwrap(CONTEXT, BLOB)));
    }
    assert!(reached.try_recv().is_err());
}

#[test]
fn no_error_repeats_a_secret_and_each_status_is_an_outage_or_a_refusal() {
    for (status, is_outage) in
        [(200, false), (400, false), (403, false), (412, true), (429, true), (502, true)]
    {
        let (address, _) = serve(move |request| {
            let echo = format!("{request:?}");
            (format!("{status} X"), format!(r#"{{"data":{echo},"auth":{echo},"errors":[{echo}]}}"#))
        });
        let (token, file) = with_token(&address);
        let app_role = TransitProvider::new(&address, "k", Login::app_role("r", file.path()));
        for provider in [token, app_role] {
            let error = provider.unwrap(CONTEXT, BLOB).err().unwrap();
            assert!(!format!("{error:?} {provider:?}").contains(TOKEN), "{error:?}");
            assert_eq!(matches!(error, WayError::Gone(_)), is_outage, "{error:?}");
        }
    }
}

#[test]
fn a_server_that_ignores_associated_data_is_not_enrolled() {
    let (address, _) = serve(|request| {
        let encrypted = r#"{"data":{"ciphertext":"vault:v1:AAAA"}}"#;
        let body = [("/keys/", KEY), ("/encrypt/", encrypted), ("/decrypt/", PLAIN)];
        ("200 OK".into(), body.iter().find(|it| request.contains(it.0)).unwrap().1.into())
    });
    assert!(is_refused(with_token(&address).0.wrap(CONTEXT, &secret())));
}

#[test]
fn a_silent_server_and_an_endless_answer_are_outages_and_a_short_secret_is_wrong() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (provider, _file) = with_token(&format!("http://{}", silent.local_addr().unwrap()));
    assert!(is_gone(provider.timeout(Duration::from_millis(100)).unwrap(CONTEXT, BLOB)));
    let (address, _) = always("200 OK", &format!("{PLAIN}{}", " ".repeat(1 << 20)));
    assert!(is_gone(with_token(&address).0.unwrap(CONTEXT, BLOB)));
    let (address, _) = always("200 OK", r#"{"data":{"plaintext":"BwcH"}}"#);
    assert!(matches!(with_token(&address).0.unwrap(CONTEXT, BLOB), Err(WayError::Wrong)));
}

#[test]
fn a_token_file_is_read_as_people_save_it_and_bad_settings_send_nothing() {
    let (address, requests) = always("200 OK", PLAIN);
    let (provider, file) = with_token(&address);
    for saved in [format!("\u{feff}{TOKEN}\r\n").into_bytes(), utf16(&format!("{TOKEN}\r\n"))] {
        write(file.path(), saved);
        assert!(opens(&provider, BLOB));
        for path in ["decrypt/k", "renew-self"] {
            let request = requests.recv().unwrap();
            assert!(
                request.contains(path) && request.contains(&format!("x-vault-token: {TOKEN}\r\n"))
            );
        }
    }

    let named = |key| TransitProvider::new(&address, key, Login::token_file(file.path()));
    // This address is no loopback one, but would reach the same server.
    let at = |address: String| TransitProvider::new(&address, "k", Login::token_file(file.path()));
    let bad = [named(""), named("a/b"), named("k?x"), provider.clone().mount("a/../sys")];
    let addresses =
        [("127.0.0.1", "0.0.0.0"), ("//", "//user:password@"), ("http://", ""), ("http:", "unix:")];
    for provider in bad.into_iter().chain(addresses.map(|(from, to)| at(address.replace(from, to))))
    {
        assert!(is_refused(provider.unwrap(CONTEXT, BLOB)), "{provider:?}");
    }
    for bytes in [&b"two words"[..], b"t\0o\0", b"\xe9"] {
        write(file.path(), bytes);
        assert!(is_refused(provider.unwrap(CONTEXT, BLOB)));
    }
    write(file.path(), "\n");
    assert!(is_gone(provider.unwrap(CONTEXT, BLOB)));
    assert!(matches!(provider.unwrap(CONTEXT, b"other"), Err(WayError::Wrong)));
    assert!(requests.try_recv().is_err());
}

#[test]
fn a_slot_is_not_fresh_and_a_token_not_fit_unless_the_server_says_so() {
    for status in ["429 X", "503 X", "403 X", "200 OK"] {
        let (provider, _file) = with_token(&always(status, "{}").0);
        assert!(provider.try_is_stale(BLOB).is_err() && provider.is_stale(BLOB), "{status}");
    }
    assert!(!with_token(&always("200 OK", KEY).0).0.try_is_stale(BLOB).unwrap());
    assert!(is_gone(with_token(&always("429 X", "{}").0).0.check_enrollment()));
}
