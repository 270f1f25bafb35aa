//! Selects the cryptography of TLS connections. Only the binary's listener for clients has another.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};

/// The provider that is built on `ring`.
#[allow(deprecated, reason = "rustls has no other constructor for ring")]
#[must_use]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Makes [`provider`] the process's default, unless it has one. Call this before using a library
/// that relies on the default: rustls chooses none by itself if it is built with two providers.
pub fn ensure_default() {
    // An error means that one is already installed.
    let _ = provider().install_default();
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
