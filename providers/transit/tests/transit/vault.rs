//! A real Vault, set up as the README says.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use nodeseal::key::Rekey;
use nodeseal::keyring::{Exposed, Way};
use nodeseal::{Alert, Identity, LockRecord, NodeDir, Protector, UnlockKey};
use nodeseal_provider_testing::Vault;

use super::*;

fn with(vault: &Vault, key: &str, login: Login) -> TransitProvider {
    TransitProvider::new(Vault::ADDRESS, key, login).ca_file(vault.ca())
}

pub(crate) fn app_role(vault: &Vault) -> TransitProvider {
    with(vault, "nodeseal", Login::app_role(&vault.read("role-id"), vault.path("secret-id")))
        .login_mount("nodeseal")
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_blob_opens_only_in_its_context_over_trusted_tls_and_under_the_policy() {
    Vault::with(|vault| {
        let provider = app_role(vault);
        let blob = provider.wrap(CONTEXT, &secret()).unwrap();
        assert!(opens(&provider, &blob) && !provider.is_stale(&blob));
        assert!(is_refused(provider.unwrap(b"prod m2", &blob)));
        // Vault's own client reads it, with the context in base64.
        let blob_text = str::from_utf8(&blob).unwrap();
        let read =
            "vault write -field=plaintext transit/decrypt/nodeseal associated_data=cHJvZCBtMQ==";
        assert_eq!(
            vault.run(&format!("{read} ciphertext={blob_text} | base64 -d")),
            "\x07".repeat(32)
        );

        let login = Login::app_role(&vault.read("role-id"), vault.path("secret-id"));
        assert!(is_refused(
            TransitProvider::new(Vault::ADDRESS, "nodeseal", login).unwrap(CONTEXT, &blob)
        ));
        write(
            &vault.path("saved.pem"),
            format!("\u{feff}{}", vault.read("vault-ca.pem").replace('\n', "\r\n")),
        );
        assert!(opens(&provider.clone().ca_file(vault.path("saved.pem")), &blob));

        assert_eq!(
            vault.run("vault list auth/token/accessors | tail -n +3 | wc -l").trim(),
            "1",
            "only root's"
        );
        let secret_id = vault.read("secret-id");
        write(&vault.path("secret-id"), "another");
        assert!((0..7).all(|_| is_refused(provider.unwrap(CONTEXT, &blob))));
        write(&vault.path("secret-id"), secret_id);
        assert!(opens(&provider, &blob), "the role is locked out");

        vault.run("vault policy read nodeseal | grep -v decrypt | vault policy write nodeseal -");
        assert!(
            is_refused(provider.unwrap(CONTEXT, &blob))
                && is_refused(provider.wrap(CONTEXT, &secret()))
        );
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn enrollment_takes_only_a_key_that_exists_and_binds_the_context() {
    Vault::with(|vault| {
        vault.run(
            "echo root >token; vault write transit/keys/rsa type=rsa-2048; vault write transit/keys/derived derived=true
             vault secrets enable -path=a/b:+~ transit; vault write a/b:+~/keys/chacha type=chacha20-poly1305",
        );
        let of = |key| with(vault, key, Login::token_file(vault.path("token")));
        for key in ["missing", "rsa", "derived"] {
            assert!(is_refused(of(key).wrap(CONTEXT, &secret())), "{key}");
        }
        assert!(!vault.run("vault list transit/keys").contains("missing"));
        let mounted = of("chacha").mount("a/b:+~");
        assert!(opens(&mounted, &mounted.wrap(CONTEXT, &secret()).unwrap()));
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn an_expired_token_is_refused_until_its_file_has_a_new_one() {
    Vault::with(|vault| {
        let blob = app_role(vault).wrap(CONTEXT, &secret()).unwrap();
        let provider = with(vault, "nodeseal", Login::token_file(vault.path("token")));
        assert!(is_gone(provider.unwrap(CONTEXT, &blob)));
        vault.run("vault token create -policy=nodeseal -ttl=1s -field=token >token; sleep 3");
        assert!(is_refused(provider.unwrap(CONTEXT, &blob)));
        vault.run("vault token create -policy=nodeseal -field=token >token");
        assert!(opens(&provider, &blob));
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn each_call_renews_a_token_and_enrollment_refuses_only_one_that_will_end() {
    Vault::with(|vault| {
        let provider = with(vault, "nodeseal", Login::token_file(vault.path("token")));
        let create = |options| {
            vault.run(&format!("vault token create -policy=nodeseal {options} -field=token >token"))
        };
        let blob = app_role(vault).wrap(CONTEXT, &secret()).unwrap();
        let is_renewed = || vault.run("vault token lookup $(cat token)").contains("last_renewal");
        let calls: [&dyn Fn() -> bool; 3] =
            [&|| opens(&provider, &blob), &|| !provider.is_stale(&blob), &|| {
                provider.wrap(CONTEXT, &secret()).is_ok()
            }];
        for call in calls {
            create("-orphan -period=1h");
            assert!(!is_renewed() && call() && is_renewed());
        }
        vault.run("vault policy read nodeseal | grep -v auth/token | vault policy write narrow -");
        vault.run("vault token create -policy=narrow -no-default-policy -field=token >token");
        assert!(provider.check_enrollment().is_ok() && opens(&provider, &blob));
        vault.run("vault write auth/token/roles/node allowed_policies=nodeseal token_period=1h");
        for options in
            ["-orphan -period=168h", "-period=1h -no-default-policy", "-role=node", "-policy=root"]
        {
            create(options);
            assert!(provider.check_enrollment().is_ok() && opens(&provider, &blob), "{options}");
        }
        for options in [
            "",
            "-orphan",
            "-type=batch",
            "-period=1h -renewable=false",
            "-period=1h -explicit-max-ttl=9h",
        ] {
            create(options);
            assert!(
                said(provider.check_enrollment()).ends_with("-period=168h")
                    && opens(&provider, &blob),
                "{options}"
            );
        }
        vault.run("vault write -field=token auth/nodeseal/login role_id=@role-id secret_id=@secret-id >token");
        assert!(provider.check_enrollment().is_ok(), "an agent replaces the token of a login");
        for options in ["-period=1h -use-limit=1", "-period=1h -use-limit=1000 -no-default-policy"]
        {
            create(options);
            assert!(is_refused(provider.check_enrollment()), "{options}");
        }
        assert!(provider.wrap(CONTEXT, &secret()).is_ok(), "a daily renewal refuses nothing");
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn an_error_points_at_the_setting_or_file_that_has_caused_it() {
    Vault::with(|vault| {
        let blob = app_role(vault).wrap(CONTEXT, &secret()).unwrap();
        assert!(said(app_role(vault).unwrap(b"other", &blob)).contains("settings"));
        let (token, id) = (
            vault.run("vault token create -policy=nodeseal -field=token"),
            vault.read("secret-id"),
        );
        let login = Login::token_file(vault.path("token"));
        for form in ["NAME=@\n", "'@'", "\"@\"", "export NAME=@", "`@`"] {
            write(&vault.path("token"), form.replace('@', &token));
            write(&vault.path("secret-id"), form.replace('@', &id));
            let error = said(with(vault, "nodeseal", login.clone()).unwrap(CONTEXT, &blob));
            assert!(error.contains("token file") && !error.contains(&token), "{error}");
            let error = said(app_role(vault).unwrap(CONTEXT, &blob));
            assert!(error.contains("secret ID file") && !error.contains(&id), "{error}");
        }
        write(&vault.path("token"), token);
        let doubled = TransitProvider::new(&format!("{}/v1/", Vault::ADDRESS), "nodeseal", login);
        assert!(said(doubled.ca_file(vault.ca()).wrap(CONTEXT, &secret())).contains("remove /v1"));
        assert!(
            said(with(vault, "nodeseal", Login::by_agent()).unwrap(CONTEXT, &blob))
                .contains("no login")
        );

        vault.run("vault write -field=secret_id auth/nodeseal/role/node-1/secret-id num_uses=1 >secret-id");
        assert!(opens(&app_role(vault), &blob));
        assert!(said(app_role(vault).unwrap(CONTEXT, &blob)).contains("spent"));
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_service_account_logs_in() {
    Vault::with(|vault| {
        let (kubernetes, reviews) = mock::serve(|_| {
            let user = r#"{"username":"system:serviceaccount:prod:node","uid":"1"}"#;
            (
                "200 OK".into(),
                format!(
                    r#"{{"status":{{"authenticated":true,"user":{user},"audiences":["vault"]}}}}"#
                ),
            )
        });
        vault.run(&format!(
            "vault auth enable kubernetes
             vault write auth/kubernetes/config kubernetes_host={kubernetes} disable_local_ca_jwt=true
             vault write auth/kubernetes/role/node bound_service_account_names=node audience=vault \\
               bound_service_account_namespaces=prod token_policies=nodeseal"
        ));
        let account =
            r#""kubernetes.io":{"namespace":"prod","serviceaccount":{"name":"node","uid":"1"}}"#;
        let claims = format!(
            r#"{{"aud":["vault"],"iat":1,"nbf":1,"exp":9999999999,"sub":"system:serviceaccount:prod:node",{account}}}"#
        );
        let parts = [r#"{"alg":"RS256"}"#, &claims, "signature"];
        let jwt = parts.map(|it| Base64UrlUnpadded::encode_string(it.as_bytes())).join(".");
        write(&vault.path("jwt"), &jwt);
        let of = |role| with(vault, "nodeseal", Login::kubernetes_from(role, vault.path("jwt")));
        let blob = of("node").wrap(CONTEXT, &secret()).unwrap();
        assert!(opens(&of("node"), &blob) && reviews.recv().unwrap().contains(&jwt));
        assert!(is_refused(of("other").unwrap(CONTEXT, &blob)));
    });
}

#[test]
#[ignore = "needs vault, unshare and ip"]
fn a_node_outlasts_a_sealed_server_a_rotation_and_a_leak() {
    Vault::with(|vault| {
        let ((sender, alerts), provider) = (channel(), Arc::new(app_role(vault)));
        let me = Identity::new("prod", "m1").unwrap();
        let dir = NodeDir::new(vault.path("node"), me, move |alert| drop(sender.send(alert)));
        let (dir, key) = (dir.provider("vault", provider.clone()), UnlockKey::generate().unwrap());
        dir.enroll(dir.create(Protector::unlock_key(&key), &[]).unwrap().keyring(), "vault")
            .unwrap();
        let first = provider.wrap(CONTEXT, &secret()).unwrap();

        vault.run("vault operator seal");
        let keyring = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| dir.unlock(None, || true).unwrap());
            let alert = alerts.recv_timeout(Duration::from_secs(60));
            vault.unseal();
            assert!(
                matches!(alert, Ok(Alert::Waiting { error: WayError::Gone(_), .. })),
                "{alert:?}"
            );
            waiting.join().unwrap()
        });

        let store = dir.open(&keyring).unwrap();
        vault.run("vault write -f transit/keys/nodeseal/rotate");
        assert!(provider.is_stale(&first) && opens(&provider, &first));
        assert!(dir.check(&keyring), "{:?}", Vec::from_iter(alerts.try_iter()));
        vault.run("vault write transit/keys/nodeseal/config min_decryption_version=2");
        assert!(is_refused(provider.unwrap(CONTEXT, &first)));
        drop((store, keyring));
        let keyring = dir.unlock(None, || false).unwrap();

        let (_store, new) = (dir.open(&keyring).unwrap(), UnlockKey::generate().unwrap());
        let record = LockRecord::locked(keyring.lock_record().version() + 1, &new);
        _ = keyring.reconcile_with(&record, Rekey::Leaked).unwrap();
        let is_exposed = || keyring.status().exposed().contains(&Exposed::Provider("vault".into()));
        assert!(is_exposed());
        dir.enroll(&keyring, "vault").unwrap();
        assert!(!is_exposed());
        keyring.drill(Way::provider("vault", provider)).unwrap();
    });
}
