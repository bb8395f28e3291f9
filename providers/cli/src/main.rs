//! The `nodeseal` command, with hardware providers.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;

use nodeseal::keyring::{Provider, WayError};
use nodeseal_cli::{Connection, Device, Hardware, TransitKey};
use nodeseal_kms::KmsProvider;
use nodeseal_pkcs11::Pkcs11Provider;
use nodeseal_tpm::{Policy, TpmProvider};
use nodeseal_transit::{Login, TransitProvider, proxy_from_env};

fn connect(to: Connection) -> Result<Arc<dyn Provider>, WayError> {
    Ok(match to.device {
        Device::Tpm(chip) => Arc::new(TpmProvider::new(&chip.tcti, Policy::Measured(chip.pcrs))),
        Device::Pkcs11(it) => {
            let token = Pkcs11Provider::new(it.module, &it.token, to.pin, &it.key_label);
            let token = Arc::new(token.recording_refusal_in(to.refusal));
            if to.generate_key {
                // The store is held, so a token that hangs would keep out every change.
                let (asked, (sender, answer)) = (Arc::clone(&token), channel());
                let ask = move || drop(sender.send(asked.generate_key()));
                thread::Builder::new().spawn(ask).map_err(|it| WayError::Gone(it.to_string()))?;
                answer.recv_timeout(to.timeout).unwrap_or(Err(WayError::TimedOut))?;
            }
            token
        }
        Device::Kms(plugin) => {
            let ids: Vec<_> = plugin.key_ids.iter().map(String::as_str).collect();
            // It gives up before the command does, so that its reason is shown.
            Arc::new(KmsProvider::new(plugin.socket, &ids).waiting(to.timeout * 4 / 5))
        }
        Device::Transit(key) => Arc::new(transit(*key).timeout(to.timeout * 4 / 5)),
        _ => return Err(WayError::Gone("this build has no provider for it".to_owned())),
    })
}

fn transit(it: TransitKey) -> TransitProvider {
    let proxy = it.proxy_with_login();
    let login =
        match (it.token_file, it.role_id.zip(it.secret_id_file), it.kubernetes_role, it.jwt_file) {
            (Some(file), ..) => Login::token_file(file),
            (_, Some((id, file)), ..) => Login::app_role(&id, file),
            (.., Some(role), Some(file)) => Login::kubernetes_from(&role, file),
            (.., Some(role), None) => Login::kubernetes(&role),
            _ => Login::by_agent(),
        };
    let mut provider = TransitProvider::new(&it.address, &it.key, login).mount(&it.mount);
    provider = it.ca_file.iter().fold(provider, TransitProvider::ca_file);
    provider = it.namespace.as_deref().into_iter().fold(provider, TransitProvider::namespace);
    provider = proxy.as_deref().into_iter().fold(provider, TransitProvider::proxy);
    if let Some((certificate, key)) = it.client_cert_file.zip(it.client_key_file) {
        provider = provider.client_cert(certificate, key);
    }
    it.login_mount.as_deref().into_iter().fold(provider, TransitProvider::login_mount)
}

fn main() -> ExitCode {
    nodeseal_cli::run_with(Hardware { connect, proxy_for: proxy_from_env })
}
