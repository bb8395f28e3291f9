//! The routes to a real Vault that its own client has.

use nodeseal_provider_testing::{Vault, proxy};

use super::vault::app_role;
use super::*;

/// Returns a blob, and puts a token that opens it into the file `token`.
fn prepare(vault: &Vault) -> Vec<u8> {
    vault.run("vault token create -policy=nodeseal -field=token >token");
    app_role(vault).wrap(CONTEXT, &secret()).unwrap()
}

fn at(vault: &Vault, address: &str, ca: &str) -> TransitProvider {
    TransitProvider::new(address, "nodeseal", Login::token_file(vault.path("token")))
        .ca_file(vault.path(ca))
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_self_signed_certificate_counts_if_it_is_listed_current_and_for_the_host() {
    Vault::with(|vault| {
        let blob = prepare(vault);
        assert!(opens(&at(vault, Vault::SELF_SIGNED, "own.pem"), &blob));
        // The file may also list a server's certificate without its CA.
        assert!(opens(&at(vault, Vault::ADDRESS, "vault-cert.pem"), &blob));
        for (address, ca) in [
            (Vault::SELF_SIGNED, "other.pem"),
            (Vault::ADDRESS, "own.pem"),
            (&Vault::SELF_SIGNED.replace("127.0.0.1", "localhost"), "own.pem"),
            (Vault::EXPIRED, "expired.pem"),
        ] {
            assert!(is_refused(at(vault, address, ca).unwrap(CONTEXT, &blob)), "{address} {ca}");
        }
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_ca_file_is_read_as_people_save_it() {
    Vault::with(|vault| {
        let (blob, provider) = (prepare(vault), at(vault, Vault::ADDRESS, "saved"));
        vault.run("openssl x509 -in vault-ca.pem -outform der -out saved");
        assert!(opens(&provider, &blob));
        let (ca, other) = (vault.read("vault-ca.pem"), vault.read("other.pem"));
        write(&vault.path("saved"), utf16(&ca));
        assert!(opens(&provider, &blob));
        for (from, to) in [("MII", "M!I"), ("MII", "AAA"), ("-----END", ""), ("-BEGIN", "BEGIN")] {
            write(&vault.path("saved"), other.replace(from, to) + &ca);
            assert!(opens(&provider, &blob), "{to}");
            for saved in [ca.replace(from, to) + &other, ca.replace(from, to)] {
                write(&vault.path("saved"), saved);
                let error = said(provider.unwrap(CONTEXT, &blob));
                assert!(error.contains("CA file") && error.contains("damaged"), "{error}");
            }
        }
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_server_gets_the_client_certificate_that_it_demands() {
    Vault::with(|vault| {
        let (blob, bare) = (prepare(vault), at(vault, Vault::MUTUAL, "own.pem"));
        let with = |cert, key| bare.clone().client_cert(vault.path(cert), vault.path(key));
        vault.run(
            "cat client.pem client.key >both; openssl x509 -in client.pem -outform der -out cert.der
             openssl pkey -in client.key -outform der -out key.der
             openssl req -new -key other.key -subj /CN=node | openssl x509 -req -CA client.pem -CAkey client.key -out plain.pem",
        );
        for (cert, key) in [
            ("client.pem", "client.key"),
            ("both", "both"),
            ("cert.der", "key.der"),
            ("plain.pem", "other.key"),
        ] {
            assert!(opens(&with(cert, key), &blob), "{cert}");
        }
        for provider in
            [with("other.pem", "other.key"), with("client.pem", "other.key"), bare.clone()]
        {
            let error = said(provider.unwrap(CONTEXT, &blob));
            assert!(error.contains("client certificate"), "{error}");
        }
        assert!(
            said(with("client.pem", "client.pem").unwrap(CONTEXT, &blob))
                .contains("client key file")
        );
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_proxy_is_used_for_every_host_but_loopback() {
    Vault::with(|vault| {
        let (blob, (proxy, tunnels)) = (prepare(vault), proxy::start());
        assert!(opens(&at(vault, Vault::SELF_SIGNED, "own.pem").proxy(&proxy), &blob));
        assert!(tunnels.try_recv().is_err());
        let remote = at(vault, "https://vault.test:8210", "own.pem");
        assert!(opens(&remote.clone().proxy(&proxy.replace("//", "//me:hunter2@")), &blob));
        let head = tunnels.recv().unwrap();
        assert!(head.starts_with("CONNECT vault.test:8210 ") && head.contains("bWU6aHVudGVyMg=="));
        assert!(is_refused(
            at(vault, "https://other.test:8210", "own.pem").proxy(&proxy).unwrap(CONTEXT, &blob)
        ));
        for bad in ["socks5://me:hunter2@127.0.0.1:1", "http://me:hunter2@127.0.0.1:1"] {
            let error = said(remote.clone().proxy(bad).unwrap(CONTEXT, &blob));
            assert!(error.contains("proxy") && !error.contains("hunter2"), "{error}");
        }
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn an_agent_adds_its_token_and_keeps_it() {
    Vault::with(|vault| {
        let blob = prepare(vault);
        vault.with_agent(|address| {
            let by_role = Login::app_role(&vault.read("role-id"), vault.path("secret-id"));
            for login in [by_role, Login::by_agent()] {
                assert!(opens(
                    &TransitProvider::new(address, "nodeseal", login).login_mount("nodeseal"),
                    &blob
                ));
                vault.run("vault token lookup $(cat sink)");
            }
        });
    });
}
