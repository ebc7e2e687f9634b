//! The node's certificates and secrets, with a thread that reloads them when their files change.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_tls::node::{NodeFiles, NodeTls};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Certificates(Mutex<NodeTls>);

impl Certificates {
    pub(crate) fn load(files: &NodeFiles) -> io::Result<Arc<Self>> {
        let loaded = files.fingerprint();
        let certificates = Arc::new(Self(Mutex::new(files.load()?)));
        if *files != NodeFiles::default() {
            let (watched, files) = (Arc::downgrade(&certificates), files.clone());
            std::thread::Builder::new()
                .name("certificates".to_owned())
                .spawn(move || watch(&watched, &files, loaded))?;
        }
        Ok(certificates)
    }

    pub(crate) fn get(&self) -> NodeTls {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, NodeTls> {
        self.0.lock()
    }
}

/// Polls the files until the node stops.
fn watch(certificates: &Weak<Certificates>, files: &NodeFiles, mut loaded: Vec<u8>) {
    let mut logged = String::new();
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let Some(certificates) = certificates.upgrade() else {
            return;
        };
        let found = files.fingerprint();
        if found == loaded {
            continue;
        }
        match files.load() {
            Ok(tls) => {
                *certificates.lock() = tls;
                (loaded, logged) = (found, String::new());
                tracing::info!("certificates reloaded");
            }
            Err(error) if error.to_string() == logged => {}
            // For example, the certificate has been replaced but its key has not yet.
            Err(error) => {
                tracing::warn!(%error, "changed certificates cannot be loaded, so the earlier ones stay in use; check the certificate and \
                 key files");
                logged = error.to_string();
            }
        }
    }
}
