//! Selects the cryptography of every TLS connection.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};

/// The provider that is built on `ring`.
#[allow(
    deprecated,
    reason = "rustls has no other constructor for ring, and AWS-LC needs a long C build"
)]
#[must_use]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Starts a client configuration with [`provider`] and the default protocol versions.
#[must_use]
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    builder.with_safe_default_protocol_versions().expect(HAS_VERSIONS)
}

/// Starts a server configuration with [`provider`] and the default protocol versions.
#[must_use]
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(Arc::new(provider()));
    builder.with_safe_default_protocol_versions().expect(HAS_VERSIONS)
}

const HAS_VERSIONS: &str = "ring supports the default protocol versions";
