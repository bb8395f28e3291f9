//! Vault as an unlock method.

use nodeseal_provider_testing::{Vault, proxy};

use super::*;

#[test]
#[ignore = "needs vault, unshare and ip"]
fn vault_opens_the_store_and_its_rotation_is_followed() {
    Vault::with(|vault| {
        let place = Place::new();
        for name in ["secret-id", "vault-ca.pem"] {
            place.write(name, &vault.read(name));
        }
        let (address, role) = (Vault::ADDRESS, vault.read("role-id"));
        let add =
            format!("unlock-method add transit {KEY} --address {address} --ca-file vault-ca.pem");
        let login = format!("--role-id {role} --secret-id-file secret-id --login-mount nodeseal");
        assert_eq!(place.code(&format!("{add} --key nodeseal")), 1);
        assert_eq!(place.code(&format!("{add} --key nodeseal {login} --token-file secret-id")), 2);
        assert_eq!(place.code(&format!("{add} --key other {login}")), 1);
        assert_eq!(
            place.code(&format!("{add} --key nodeseal {login}").replace("//", "//user:hunter2@")),
            2
        );
        assert!(!place.read("data/audit.log").contains("hunter2"));
        assert_eq!(place.ok("unlock-method ls -q"), "");
        place.ok(&format!("{add} --key nodeseal {login}"));
        assert!(!place.read("methods/transit.method").contains(&vault.read("secret-id")));
        assert!(place.nodeseal("node add w1").current_dir("/").status().unwrap().success());

        vault.run("vault write -f transit/keys/nodeseal/rotate");
        assert_eq!(place.code("unlock-method test"), 3);
        place.ok("node add w2");
        assert_eq!(place.ok("unlock-method test"), "transit");
        vault.run("vault write transit/keys/nodeseal/config min_decryption_version=2");
        place.ok("node ls");
        vault.run("vault operator seal");
        assert_eq!(place.code("node ls"), 3);
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn the_defaults_come_from_the_environment_once() {
    Vault::with(|vault| {
        let (place, (proxy, tunnels)) = (Place::new(), proxy::start());
        vault.run("vault token create -policy=nodeseal -period=1h -field=token >token");
        let add = |name: &str, exempt: &str| {
            let line = format!(
                "unlock-method add transit {KEY} --name {name} --key nodeseal --token-file"
            );
            let mut add = place.nodeseal(&line);
            add.arg(vault.path("token"))
                .env("VAULT_ADDR", "https://vault.test:8230")
                .env("VAULT_NAMESPACE", "");
            add.env("VAULT_CACERT", vault.path("own.pem"))
                .env("HTTPS_PROXY", proxy.replace("//", "//me:hunter2@"))
                .env("NO_PROXY", exempt);
            add.env("VAULT_CLIENT_CERT", vault.path("client.pem"))
                .env("VAULT_CLIENT_KEY", vault.path("client.key"));
            add.status().unwrap().success()
        };
        assert!(!add("direct", "other, test") && tunnels.try_recv().is_err());
        assert!(add("transit", "other"));
        let mut test = place.nodeseal("unlock-method test");
        let wrong = [("VAULT_ADDR", Vault::EXPIRED), ("VAULT_CACERT", "key"), ("NO_PROXY", "*")];
        test.envs(wrong);
        assert!(!place.read("methods/transit.method").contains("hunter2"));
        // "me:changed" in base64.
        for (variable, is_sent) in
            [(proxy.replace("//", "//me:changed@"), true), ("me:changed@other:3128".into(), false)]
        {
            tunnels.try_iter().for_each(drop);
            assert!(test.env("HTTPS_PROXY", variable).status().unwrap().success());
            assert_eq!(tunnels.recv().unwrap().contains("bWU6Y2hhbmdlZA=="), is_sent);
        }

        vault.with_agent(|address| {
            place.ok(&format!(
                "unlock-method add transit {KEY} --name agent --key nodeseal --address {address}"
            ));
            place.ok("unlock-method test agent");
        });
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn only_a_lasting_token_in_a_lasting_file_is_added_and_a_failed_question_is_no_pass() {
    Vault::with(|vault| {
        let (place, ca) = (Place::new(), vault.ca());
        let add = |file: &str| {
            let line = format!(
                "unlock-method add transit {KEY} --key nodeseal --token-file {file} --address"
            );
            let mut add = place.nodeseal(&line);
            add.arg(Vault::ADDRESS)
                .env("VAULT_CACERT", &ca)
                .stdin(File::open(place.path("token")).unwrap());
            add.status().unwrap().success()
        };
        place.write(
            "token",
            &vault.run("vault token create -policy=nodeseal -period=1h -field=token"),
        );
        place.write(
            "limited",
            &vault.run("vault token create -policy=nodeseal -use-limit=99 -field=token"),
        );
        place.write("data/token", &place.read("token"));
        for (link, target) in [("input", "/dev/stdin"), ("inside", "data/token"), ("link", "token")]
        {
            std::os::unix::fs::symlink(target, place.path(link)).unwrap();
        }
        assert!(place.command("mkfifo", "pipe").status().unwrap().success());
        for file in [
            "limited",
            "-",
            "/dev/stdin",
            "/dev/fd/0",
            "/proc/self/cwd/token",
            "input",
            "pipe",
            "data/token",
            "inside",
        ] {
            assert!(!add(file), "{file}");
        }
        assert!(add("link"));

        place.ok("unlock-method test");
        // First the trial slot cannot be made, and then not even the key be read.
        for action in ["encrypt", "keys"] {
            vault.run(&format!(
                "vault write -f transit/keys/nodeseal/rotate
                 vault policy read nodeseal | grep -v {action} | vault policy write nodeseal -"
            ));
            assert_eq!(place.code("unlock-method test"), 3, "{action}");
        }
    });
}
