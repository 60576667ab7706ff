//! Certificate authorities and options for the tests.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams, date_time_ymd,
};
use tls::{ClientCertificates, TlsAcceptor, TlsOptions, TlsVersion};

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

/// Returns the parameters of a certificate for `name`.
pub(crate) fn params(name: &str, serial: u64) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    params
}

pub(crate) fn authority(name: &str, serial: u64, parent: Option<&Authority>) -> Authority {
    let mut params = params(name, serial);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent),
        None => CertifiedIssuer::self_signed(params, key),
    }
    .expect("an authority")
}

/// Returns a CRL that is valid from the first of `years` to the second.
pub(crate) fn crl(
    issuer: &Authority,
    years: [i32; 2],
    revoked: &[u64],
) -> CertificateRevocationList {
    let [this_update, next_update] = years.map(|year| date_time_ymd(year, 1, 1));
    let revoked = revoked.iter().map(|serial| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    });
    let params = CertificateRevocationListParams {
        this_update,
        next_update,
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).expect("a CRL")
}

pub(crate) fn write(directory: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = directory.join(name);
    fs::write(&path, content).expect("written");
    path
}

pub(crate) fn options(certificate: PathBuf, private_key: PathBuf) -> TlsOptions {
    TlsOptions {
        certificate,
        private_key,
        by_name: Vec::new(),
        client_authorities: None,
        client_certificates: ClientCertificates::Off,
        minimum_version: TlsVersion::Tls12,
        cipher_suites: Vec::new(),
        revocation_lists: Vec::new(),
        key_password: None,
        chain_depth_max: None,
    }
}

/// Returns the reason why the options are refused.
#[track_caller]
pub(crate) fn load_error(options: &TlsOptions) -> String {
    match TlsAcceptor::load(options) {
        Ok(_) => panic!("accepted: {options:?}"),
        Err(error) => error.to_string(),
    }
}

#[track_caller]
pub(crate) fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}
