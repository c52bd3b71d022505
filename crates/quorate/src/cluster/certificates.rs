//! The expiry of this host's certificates, for the health.

use quorate_node::embedded::{Asker, Certificates};

use super::typed::Typed;

/// Keeps the driver informed until it ends. Returns at once if nothing can expire.
pub(super) async fn watch(certificates: Certificates, driver: Asker<Typed>) -> Option<()> {
    let mut changes = certificates.watch();
    loop {
        changes.changed().await.ok()?;
        let valid_for = *changes.borrow_and_update();
        let told = driver.ask(move |driver| driver.program.certificate_valid_for = valid_for);
        told.await?;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::time::Duration;

    use quorate_core::NodeId;
    use quorate_node::runtime::clock::unix_time;
    use quorate_transport::TlsFiles;
    use tokio::time::sleep;

    use crate::{Cluster, ClusterConfig};

    /// Writes a certificate for 127.0.0.1 that is its own authority.
    #[expect(clippy::disallowed_methods, reason = "TLS reads real files")]
    fn issue(files: &TlsFiles, days: u64) {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let end = unix_time() + Duration::from_secs(days * 24 * 3600);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
        let key = rcgen::KeyPair::generate().unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        std::fs::write(&files.cert, params.self_signed(&key).unwrap().pem()).unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: `cargo xtask long-tests` runs it"]
    async fn the_health_names_a_certificate_that_expires_soon_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles {
            cert: dir.path().join("cert"),
            key: dir.path().join("key"),
        };
        issue(&files, 3);
        let seeds = [(NodeId(1), "127.0.0.1:0")];
        let config = ClusterConfig::new(NodeId(1), dir.path().join("data"), seeds);
        let config = config.tls(files.clone(), &files.cert).unwrap();
        let cluster = Cluster::start(config).await.unwrap();
        let until_named = async |is_named| {
            let note = "a certificate of host 1 expires within 3 day";
            while cluster.health().await.notes.concat().contains(note) != is_named {
                sleep(Duration::from_millis(200)).await;
            }
        };
        let both = async {
            until_named(true).await;
            issue(&files, 90);
            until_named(false).await;
        };
        tokio::time::timeout(Duration::from_secs(90), both)
            .await
            .unwrap();
        cluster.shutdown().await;
    }
}
