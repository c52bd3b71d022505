//! The cryptography below rustls.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// Returns the provider for all connections of this crate.
#[allow(
    deprecated,
    reason = "it lacks post-quantum algorithms; the one that has them needs minutes to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    keep_program_default();
    Arc::new(ring::default_provider())
}

/// Gives the program the default provider that it would have without this crate.
///
/// Rustls chooses a default only if exactly one of its providers is compiled, and panics otherwise.
/// This crate adds `ring` to the `aws-lc-rs` of a program that uses rustls as it comes.
#[allow(unused_imports, dead_code, reason = "the features of rustls decide")]
pub(crate) fn keep_program_default() {
    /// Stands in for the module of rustls, whose features no `cfg` can test here.
    mod aws_lc_rs {
        pub(super) const fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }
    let compiled = {
        // If rustls has that module, it hides the one above.
        #[allow(clippy::wildcard_imports, reason = "the module may be missing")]
        use tokio_rustls::rustls::crypto::*;
        #[allow(clippy::useless_conversion, reason = "only that of the stand-in is")]
        Option::<CryptoProvider>::from(aws_lc_rs::default_provider())
    };
    if let Some(provider) = compiled {
        // A provider that the program has installed stays.
        let _ = provider.install_default();
    }
}
