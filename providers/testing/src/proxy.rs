//! An HTTP proxy, which alone knows that every host is this machine.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// Starts a proxy. Returns its address, and the head of each request for a tunnel.
///
/// # Panics
///
/// If it cannot listen.
#[must_use]
pub fn start() -> (String, Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let address = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming() {
            let (mut client, mut head) = (client.unwrap(), [0; 4096]);
            // One read, as in the simplest proxies.
            let len = client.read(&mut head).unwrap();
            let head = String::from_utf8_lossy(&head[..len]).into_owned();
            let port = head.split([' ', ':']).nth(2).unwrap();
            let server = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
            drop(sender.send(head));
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            for (from, to) in [(&client, &server), (&server, &client)] {
                let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                thread::spawn(move || {
                    io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write))
                });
            }
        }
    });
    (address, requests)
}
