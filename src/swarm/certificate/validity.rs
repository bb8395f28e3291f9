//! Findings about a node's certificates, with the command that resolves each.

use core::time::Duration;
use std::path::Path;

use super::x509::{Certificate, is_corrupted_key};
use super::{CORRUPTED_KEY, Held, MISSING, contains, ec_key, is_other_root, of_key, read};
use crate::error::Result;
use crate::fs::Fs;
use crate::secret::SecretBytes;
use crate::swarm::finding::{FindingKind, Findings, at};
use crate::swarm::layout::{Layout, NodeKind};
use crate::swarm::log::RaftMember;
use crate::swarm::objects::ClusterFacts;
use crate::time::Time;

/// A certificate is reported this long before it expires.
const SOON: Duration = Duration::from_secs(28 * 86_400);

/// The remedy for a worker, which has nothing to lose.
pub(crate) const REJOIN: &str = "`docker swarm leave --force`, and join again";

/// Reports certificates that are missing, expired or do not match.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn check(
    fs: &dyn Fs,
    layout: &Layout,
    tls_key: Option<&SecretBytes>,
    member: Option<&RaftMember>,
    clusters: Option<Vec<&ClusterFacts>>,
    findings: &mut Findings,
) -> Result<()> {
    let why = match &clusters {
        Some(clusters) if clusters.is_empty() => Some("the store has lost the CA's key"),
        clusters => clusters.iter().flatten().find_map(|cluster| cluster.cannot_sign()),
    };
    let remedy = match why {
        _ if layout.kind(fs)? == NodeKind::Worker => REJOIN.to_owned(),
        None => "`renew-certificate`".to_owned(),
        Some(why) => format!("install another one ({why})"),
    };
    let clusters = clusters.unwrap_or_default();
    let mut judge = Judge { clusters, remedy, findings };
    if tls_key.is_some_and(is_corrupted_key) {
        judge.unfit(&layout.key_file(), CORRUPTED_KEY.to_owned());
    }
    // If no certificate matches the key, Swarm complains about the installed one.
    let (path, certificate) = match of_key(fs, layout, tls_key)? {
        Some(held) => {
            judge.signature(&held);
            (held.path, Ok(held.der))
        }
        None => (layout.certificate(), read(fs, &layout.certificate())?),
    };
    match certificate {
        // Already reported by `check_place`.
        Err(MISSING) => {}
        Err(what) => {
            judge.unfit(&path, format!("{what}; Swarm needs it to start: {}", judge.remedy))
        }
        Ok(der) => judge.node(&path, &der, tls_key, member),
    }
    let path = layout.root_certificate();
    match read(fs, &path)? {
        Err(MISSING) => {}
        Err(what) => judge.unfit(&path, format!("{what}; Swarm needs it to start: `repair`")),
        Ok(der) => judge.root(&path, &der),
    }
    Ok(())
}

struct Judge<'a> {
    clusters: Vec<&'a ClusterFacts>,
    /// Advice on getting a new certificate.
    remedy: String,
    findings: &'a mut Findings,
}

impl Judge<'_> {
    fn unfit(&mut self, path: &Path, text: String) {
        self.findings.error(FindingKind::Certificate, at(path, None, None), text, None);
    }

    fn node(
        &mut self,
        path: &Path,
        der: &[u8],
        tls_key: Option<&SecretBytes>,
        member: Option<&RaftMember>,
    ) {
        let certificate = Certificate::parse(der);
        if let Ok(certificate) = &certificate {
            let (once_expired, before) =
                (&self.remedy.clone(), "a running dockerd renews it in time");
            self.dates(path, certificate, [once_expired, before]);
        } else {
            let text = format!("the certificate is not valid X.509: {}", self.remedy);
            self.unfit(path, text);
        }
        let point = tls_key.and_then(|key| ec_key::point(key.expose()));
        if point.is_some_and(|point| !contains(der, point)) {
            self.unfit(path, "the certificate does not match the key in the key file".to_owned());
        }
        let node = member.map(|member| member.node_id.as_str()).filter(|id| !id.is_empty());
        if let Some(node) = node.filter(|node| !contains(der, node.as_bytes())) {
            self.unfit(
                path,
                format!("the log belongs to node {node}, but the certificate to another node"),
            );
        }
        if node.is_some() && certificate.is_ok_and(|it| it.is_workers()) {
            let text = "the certificate is a worker's, and dockerd starts the node as one, \
                        because it was demoted; if the other managers are lost: `force-new-cluster \
                        --advertise-addr`";
            self.unfit(path, text.to_owned());
        }
        for cluster in self.clusters.clone() {
            let id = &cluster.id;
            if !contains(der, id.as_bytes()) {
                self.unfit(
                    path,
                    format!(
                        "the state belongs to cluster {id}, but the certificate to another cluster"
                    ),
                );
            }
        }
    }

    fn signature(&mut self, held: &Held) {
        let signed = |cluster: &&ClusterFacts| {
            cluster.root_ca_rotates || held.is_signed_by(cluster.root_ca_certificate.as_bytes())
        };
        if !self.clusters.iter().all(signed) {
            let text = format!("the cluster's CA did not sign the certificate: {}", self.remedy);
            self.unfit(&held.path, text);
        }
    }

    fn root(&mut self, path: &Path, der: &[u8]) {
        if self.clusters.iter().any(|cluster| is_other_root(der, cluster)) {
            let text = "this is not the cluster's CA certificate, and dockerd may not start with \
                        it: `repair`";
            return self.unfit(path, text.to_owned());
        }
        if let Ok(certificate) = Certificate::parse(der) {
            let once_expired =
                "create a new swarm from the output of `secret`, `config` and `objects`";
            self.dates(path, &certificate, [once_expired, "`docker swarm ca --rotate`"]);
        }
    }

    /// Reports an expired certificate, or one that soon expires, each with what to do.
    fn dates(
        &mut self,
        path: &Path,
        certificate: &Certificate<'_>,
        [once_expired, before]: [&str; 2],
    ) {
        let (from, to) = (certificate.not_before, certificate.not_after);
        let now = Duration::from_secs(Time::now().seconds());
        let (kind, place) = (FindingKind::CertificateDates, at(path, None, None));
        if now >= to.unix_duration() {
            let text = format!(
                "the certificate expired at {to}, and dockerd does not start with it: {once_expired}"
            );
            self.findings.error(kind, place, text, None);
        } else if now < from.unix_duration() {
            let text = format!(
                "the certificate is valid from {from}, which the clock has not reached, and \
                 dockerd does not start until then"
            );
            self.findings.error(kind, place, text, None);
        } else if now + SOON >= to.unix_duration() {
            let text = format!("the certificate expires at {to}: {before}");
            self.findings.warn(kind, place, text);
        }
    }
}
