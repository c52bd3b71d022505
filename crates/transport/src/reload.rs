//! Settings for TLS that follow their files.

#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
#[cfg(windows)]
use std::os::windows::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::sync::lock;
use crate::tls::{TlsError, TlsFiles, check_dates, first_expiry};

/// First expiry among the certificates in use, in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// Expiry of the certificate of this side, or of an intermediate authority.
    pub own: Option<u64>,
    /// Expiry of the authorities. `None` if there are none.
    pub authorities: Option<u64>,
}

/// Files of one side of a connection.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) own: Option<TlsFiles>,
    pub(crate) authorities: Option<PathBuf>,
    /// File with a secret or a key for clients, in place of both.
    secret: Option<PathBuf>,
}

/// Size, inode (zero on Windows) and time of the last change of each file.
type Stamps = Vec<Option<(u64, u64, i128)>>;

type Load<T> = fn(&Sources) -> Result<T, TlsError>;

/// Value from files, which is updated when they change.
pub(crate) struct Reloaded<T> {
    pub(crate) sources: Sources,
    load: Load<T>,
    state: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    /// Files from which `value` was read. Refused files differ from these, so they are tried again:
    /// a certificate can become valid without a change.
    stamps: Stamps,
    value: T,
    expiry: Expiry,
    /// Last error that was logged for later files.
    refusal: Option<TlsError>,
}

impl<T: Clone> Reloaded<T> {
    pub(crate) fn open(
        own: Option<TlsFiles>,
        authorities: Option<PathBuf>,
        load: Load<T>,
    ) -> Result<Arc<Self>, TlsError> {
        let sources = Sources {
            own,
            authorities,
            secret: None,
        };
        Self::of(sources, load)
    }

    pub(crate) fn of_secret(file: PathBuf, load: Load<T>) -> Result<Arc<Self>, TlsError> {
        let sources = Sources {
            secret: Some(file),
            ..Sources::default()
        };
        Self::of(sources, load)
    }

    fn of(sources: Sources, load: Load<T>) -> Result<Arc<Self>, TlsError> {
        let state = Mutex::new(sources.read(load)?);
        Ok(Arc::new(Self {
            sources,
            load,
            state,
        }))
    }

    /// Returns the value. If the new files are invalid, for example because only one of them was
    /// replaced so far, the former value stays in use.
    pub(crate) fn current(&self) -> T {
        let mut state = lock(&self.state);
        self.refresh(&mut state);
        state.value.clone()
    }

    /// Returns the expiry of the certificates that a handshake would use now.
    pub(crate) fn expiry(&self) -> Expiry {
        let mut state = lock(&self.state);
        self.refresh(&mut state);
        state.expiry
    }

    fn refresh(&self, state: &mut Loaded<T>) {
        let sources = &self.sources;
        let stamps = sources.stamps();
        if stamps == state.stamps {
            return;
        }
        let dates = sources.cert().map_or(Ok(()), check_dates);
        match dates.and_then(|()| sources.read(self.load)) {
            // The value and the expiry may come from different files.
            _ if sources.stamps() != stamps => {}
            Ok(loaded) => {
                let file = sources.cert().or(sources.secret.as_deref());
                let file = file.map(|file| tracing::field::display(file.display()));
                tracing::info!(file, "the files for TLS were read again");
                *state = loaded;
            }
            Err(error) if state.refusal.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::error!(%error, "the former files for TLS stay in use");
                state.refusal = Some(error);
            }
        }
    }
}

impl Sources {
    pub(crate) fn secret(&self) -> &Path {
        self.secret.as_ref().expect("it was opened with a secret")
    }

    fn cert(&self) -> Option<&Path> {
        self.own.as_ref().map(|files| &*files.cert)
    }

    fn read<T>(&self, load: Load<T>) -> Result<Loaded<T>, TlsError> {
        Ok(Loaded {
            stamps: self.stamps(),
            value: load(self)?,
            expiry: Expiry {
                own: self.cert().and_then(first_expiry),
                authorities: self.authorities.as_deref().and_then(first_expiry),
            },
            refusal: None,
        })
    }

    fn stamps(&self) -> Stamps {
        let stamp = |path: &PathBuf| {
            let data = std::fs::metadata(path).ok()?;
            #[cfg(unix)]
            let changed = i128::from(data.ctime()) << 32 | i128::from(data.ctime_nsec());
            #[cfg(unix)]
            return Some((data.len(), data.ino(), changed));
            #[cfg(windows)]
            return Some((data.len(), 0, data.last_write_time().into()));
        };
        let own = self.own.iter().flat_map(|files| [&files.cert, &files.key]);
        own.chain(&self.authorities)
            .chain(&self.secret)
            .map(stamp)
            .collect()
    }
}
