//! Builds the endpoints of etcd's members, with TLS settings that follow their files.

use std::{io, path::Path, sync::Arc};

use rollcall_io::{
    crypto, pem,
    watched::{Loaded, Watched},
};
use tokio_rustls::rustls::{
    RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    pki_types::CertificateDer,
};
use tonic::transport::{ClientTlsConfig, Endpoint, Error, Identity};

use crate::{
    error::{OpenError, reason},
    libpq,
    settings::{NO_ROOTS, Settings, load, watch_roots},
};

/// One endpoint for each member. They are replaced when the client certificate changes.
pub(crate) type Endpoints = Watched<Arc<[Endpoint]>>;

pub(crate) fn endpoints(settings: &Settings) -> Result<Endpoints, OpenError> {
    let members = settings.address.members.clone();
    if !settings.requires_tls() {
        let plain = |member| Endpoint::from_shared(format!("http://{member}"));
        return collect(members.iter().map(plain)).map(Watched::fixed);
    }

    let verifier: Arc<dyn ServerCertVerifier> =
        Arc::new(watch_roots(settings.ca.as_deref(), verifier)?);
    let build = move |tls: ClientTlsConfig| {
        collect(members.iter().map(|member| {
            Endpoint::from_shared(format!("https://{member}"))?
                .tls_config_with_verifier(tls.clone(), Arc::clone(&verifier))
        }))
    };
    let Some((cert, key)) = &settings.client_cert else {
        return build(ClientTlsConfig::new()).map(Watched::fixed);
    };
    Watched::identity(cert, key, move |cert: &Path, key: &Path| {
        // tonic takes PEM text, and its errors name neither the file nor the cause.
        let expires_at = libpq::identity(cert, key)?.expires_at;
        let identity = Identity::from_pem(load(cert, pem::read)?, load(key, pem::read)?);
        Ok(Loaded { value: build(ClientTlsConfig::new().identity(identity))?, expires_at })
    })
}

fn verifier(trusted: Vec<CertificateDer<'static>>) -> io::Result<Arc<WebPkiServerVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted);
    let builder =
        WebPkiServerVerifier::builder_with_provider(roots.into(), crypto::provider().into());
    builder.build().map_err(|_| io::Error::other(NO_ROOTS))
}

fn collect(
    endpoints: impl Iterator<Item = Result<Endpoint, Error>>,
) -> Result<Arc<[Endpoint]>, OpenError> {
    let endpoints: Result<_, _> = endpoints.collect();
    endpoints.map_err(|why| OpenError::Certificates { why: reason(&why) })
}
