//! The user names that a certificate's subject gives.

use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};
use tls::{CertificateName, PeerCertificate};

const COMMON_NAME: &[u64] = &[2, 5, 4, 3];

fn certificate(identifier: &[u64], value: DnValue) -> PeerCertificate {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CustomDnType(identifier.to_vec()), value);
    let key = KeyPair::generate().expect("a key");
    let signed = params.self_signed(&key).expect("signed");
    PeerCertificate::from_der(signed.der()).expect("a certificate")
}

fn utf8(text: &str) -> DnValue {
    DnValue::Utf8String(text.to_owned())
}

fn ia5(text: &str) -> DnValue {
    DnValue::Ia5String(text.try_into().expect("ASCII"))
}

fn bmp(text: &str) -> DnValue {
    DnValue::BmpString(text.try_into().expect("UCS-2"))
}

#[track_caller]
fn assert_names(identifier: &[u64], value: DnValue, name: &str) {
    let certificate = certificate(identifier, value);
    let which = CertificateName::DistinguishedName;
    assert_eq!(certificate.name(which).as_deref(), Some(name));
}

#[test]
fn attributes_have_rabbitmqs_labels() {
    let email = [1, 2, 840, 113_549, 1, 9, 1];
    assert_names(&email, ia5("a@b.example"), "EMAILADDRESS=a@b.example");
    assert_names(&[2, 5, 4, 42], utf8("Ann"), "GIVENNAME=Ann");
    assert_names(&[2, 5, 4, 17], utf8("1010"), "2.5.4.17=1010");
    let unknown = certificate(&[1, 2, 3, 4], ia5("a"));
    assert_eq!(unknown.subject, r"1.2.3.4=\<\<22\,1\,97\>\>");
}

#[test]
fn values_are_decoded_and_escaped_as_in_rabbitmq() {
    assert_names(COMMON_NAME, utf8("Zoë"), r"CN=Zo\C3\AB");
    assert_names(COMMON_NAME, utf8("a~\n"), r"CN=a\7E\0A");
    assert_names(COMMON_NAME, utf8("#a, b#+ "), r"CN=\#a\, b#\+\ ");
    assert_names(COMMON_NAME, bmp("a_"), "CN=a_");
}

#[test]
fn a_common_name_is_decoded_but_not_escaped() {
    let which = CertificateName::CommonName;
    let wide = certificate(COMMON_NAME, bmp("a_"));
    assert_eq!(wide.name(which).as_deref(), Some("a_"));
    let plain = certificate(COMMON_NAME, utf8("Zoë, Ann"));
    assert_eq!(plain.name(which).as_deref(), Some("Zoë, Ann"));
}
