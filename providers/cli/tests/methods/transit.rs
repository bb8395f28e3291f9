//! Vault as an unlock method.

use nodeseal_provider_testing::Vault;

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
        let login = format!("--role-id {role} --secret-id-file secret-id");
        assert_eq!(place.code(&format!("{add} --key nodeseal")), 2);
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
