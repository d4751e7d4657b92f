//! The certificates that a client trusts: those of a PEM text, or those of the system.
//!
//! The system's are found as Go finds them, so that a container or a host that was prepared for
//! Prometheus needs no change. A machine without any gets a built-in list of public CAs.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::{TlsError, certificates_of, malformed};
use crate::process_wide::{ProcessWide, lock};
use crate::time::{self, Monotonic};
use crate::{blocking, boxed, external};

/// Where Debian, Red Hat, SUSE and Alpine keep their lists. The first one that exists is read.
const SYSTEM_FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The default of `SSL_CERT_DIR`. All files of these directories are read.
const SYSTEM_DIRECTORIES: &str = "/etc/ssl/certs:/etc/pki/tls/certs";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// How long the system's certificates are used before they are read again.
const SYSTEM_FRESH_FOR: Duration = Duration::from_secs(60);

static SYSTEM: ProcessWide<Mutex<Option<(Authorities, Monotonic)>>> = ProcessWide::new();

/// At least one trusted certificate. Clones share them.
#[derive(Clone, Debug)]
pub struct Authorities {
    pub(super) roots: Arc<RootCertStore>,
    /// The trusted certificates in full, since a server may present one of them as its own.
    pub(super) listed: Arc<[CertificateDer<'static>]>,
}

impl PartialEq for Authorities {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.listed, &other.listed) || self.listed == other.listed
    }
}

impl Authorities {
    /// The certificates of a PEM text. Like Go, it skips the blocks that it cannot parse, unless
    /// that leaves none.
    pub fn of_pem(text: &[u8]) -> Result<Self, TlsError> {
        if let Some(found) = Self::of(parsable_blocks(text)) {
            return Ok(found);
        }

        let first = certificates_of("CA", text)?.swap_remove(0);
        let why = RootCertStore::empty().add(first).err().map(|why| why.to_string());
        Err(malformed("CA", &why.unwrap_or_else(|| "it has no usable certificate".to_owned())))
    }

    /// Reads the system's certificates, and blocks. `env` looks up `SSL_CERT_FILE` and
    /// `SSL_CERT_DIR`. `None` if there are none.
    pub fn read_system(env: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let variable = |name| env(name).filter(|value| !value.is_empty());
        let read = |path: &Path| blocking::read_file(path, FILE_BYTES_MAX).ok();

        let bundle = match variable("SSL_CERT_FILE") {
            Some(path) => read(Path::new(&path)),
            None => SYSTEM_FILES.iter().find_map(|path| read(Path::new(path))),
        };
        let mut all = parsable_blocks(&bundle.unwrap_or_default());

        let directories = variable("SSL_CERT_DIR");
        for directory in directories.as_deref().unwrap_or(SYSTEM_DIRECTORIES).split(':') {
            for entry in blocking::list_dir(directory).unwrap_or_default() {
                let text = read(&Path::new(directory).join(entry.name));
                all.extend(parsable_blocks(&text.unwrap_or_default()));
            }
        }
        Self::of(all)
    }

    /// Mozilla's list of public CAs, as of this build.
    #[must_use]
    pub fn built_in() -> Self {
        let roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        Self { roots: Arc::new(roots), listed: Arc::new([]) }
    }

    /// The system's certificates, or else the built-in ones. All cores share one copy, which stays
    /// in use while reading the files hangs or fails.
    #[boxed]
    pub async fn of_system() -> io::Result<Self> {
        let shared = SYSTEM.get();
        let last = lock(&shared).clone();
        if let Some((last, read_at)) = &last
            && time::now().since(*read_at) < SYSTEM_FRESH_FOR
        {
            return Ok(last.clone());
        }

        // Mark the cached certificates as fresh, so that other callers use them while this call
        // reads the files.
        lock(&shared).iter_mut().for_each(|(_, read_at)| *read_at = time::now());
        let read = || Self::read_system(&|name| std::env::var(name).ok());
        let read = external::run("the system's certificates", external::FILE_TIMEOUT, read).await;

        let is_named = |variable| std::env::var_os(variable).is_some_and(|path| !path.is_empty());
        let last = lock(&shared).clone().map(|(last, _)| last);
        let current = match (read, last) {
            (Ok(Some(read)), Some(last)) if read == last => last,
            (Ok(Some(read)), _) => read,
            (_, Some(last)) => last,
            (Ok(None), None) if is_named("SSL_CERT_FILE") || is_named("SSL_CERT_DIR") => {
                let why = "SSL_CERT_FILE and SSL_CERT_DIR lead to no certificate in PEM";
                return Err(io::Error::new(io::ErrorKind::NotFound, why));
            }
            (Ok(None), None) => Self::built_in(),
            (Err(error), None) => return Err(error.into()),
        };
        *lock(&shared) = Some((current.clone(), time::now()));
        Ok(current)
    }

    /// What [`Self::of_system`] has last returned, on any core.
    #[must_use]
    pub fn last_of_system() -> Option<Self> {
        lock(&SYSTEM.get()).clone().map(|(last, _)| last)
    }

    /// The roots whose certificate `is_usable` accepts. The built-in roots come without their
    /// certificates, so they are never filtered.
    pub(super) fn roots_among(&self, is_usable: impl Fn(&[u8]) -> bool) -> Arc<RootCertStore> {
        if self.listed.iter().all(|certificate| is_usable(certificate)) {
            return Arc::clone(&self.roots);
        }

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.listed.iter().filter(|one| is_usable(one)).cloned());
        Arc::new(roots)
    }

    fn of(mut listed: Vec<CertificateDer<'static>>) -> Option<Self> {
        // Remove duplicates: a system has each certificate in its bundle, in a file of its own, and
        // behind a link to that file.
        listed.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
        listed.dedup();

        let mut roots = RootCertStore::empty();
        listed.retain(|certificate| roots.add(certificate.clone()).is_ok());
        (!listed.is_empty()).then(|| Self { roots: Arc::new(roots), listed: listed.into() })
    }
}

/// The certificates of a PEM text that can be parsed. Each block is parsed separately, so that a
/// block without an END line does not hide the next block. The BEGIN marker must be at the start of
/// a line, so a block that is commented out is skipped.
fn parsable_blocks(text: &[u8]) -> Vec<CertificateDer<'static>> {
    const BEGIN: &str = "\n-----BEGIN ";
    let text = format!("\n{}", String::from_utf8_lossy(text).trim_start_matches('\u{feff}'));
    let parse = |block| CertificateDer::from_pem_slice(format!("{BEGIN}{block}").as_bytes()).ok();
    text.split(BEGIN).skip(1).filter_map(parse).collect()
}
