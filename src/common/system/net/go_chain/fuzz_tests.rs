//! Mutated certificate chains. Mutations are also signed again, because most rules run only after the signature has passed.

use std::ops::Range;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, PKCS_ED25519, SanType, SigningKey,
};

use oxetcd_testing::mutation::{Mutator, fuzz};

use super::*;

/// The positions in a chain.
const CLIENT: usize = 0;
const INTERMEDIATE: usize = 1;
const ROOT: usize = 2;

/// The certificates of a chain, and the key that has signed each.
struct Chain {
    certificates: [Vec<u8>; 3],
    intermediate_key: KeyPair,
    root_key: KeyPair,
}

fn describe(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    // The certificate policy 1.2.3.
    let policies = vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, 3];
    params.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 32], policies)];
    params
}

fn describe_issuer(name: &str) -> CertificateParams {
    let mut params = describe(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName("example.com".into()),
            GeneralSubtree::Rfc822Name("ann@example.com".into()),
            GeneralSubtree::IpAddress(CidrSubnet::V4([192, 0, 2, 0], [255, 255, 255, 0])),
        ],
        excluded_subtrees: vec![GeneralSubtree::DnsName("admin.example.com".into())],
    });

    // The policy constraint requireExplicitPolicy: 0.
    let constraint = CustomExtension::from_oid_content(&[2, 5, 29, 36], vec![0x30, 3, 0x80, 1, 0]);
    params.custom_extensions.push(constraint);
    params
}

impl Chain {
    fn new(client_name: &str) -> Self {
        // Use Ed25519, whose signatures have a fixed length, so that a new one fits in place.
        let generate = || KeyPair::generate_for(&PKCS_ED25519).expect("a key");
        let root_key = generate();
        let intermediate_key = generate();

        let root = describe_issuer("root");
        let intermediate = describe_issuer("intermediate");
        let mut client = describe("client");
        client.subject_alt_names = vec![
            SanType::DnsName(client_name.try_into().expect("ASCII")),
            SanType::Rfc822Name("ann@example.com".try_into().expect("ASCII")),
            SanType::URI("spiffe://example.com/ann".try_into().expect("ASCII")),
            SanType::IpAddress([192, 0, 2, 1].into()),
        ];

        let certificates = [
            client.signed_by(
                &generate(),
                &Issuer::from_params(&intermediate, &intermediate_key),
            ),
            intermediate.signed_by(&intermediate_key, &Issuer::from_params(&root, &root_key)),
            root.self_signed(&root_key),
        ];
        Self {
            certificates: certificates.map(|signed| signed.expect("a certificate").der().to_vec()),
            intermediate_key,
            root_key,
        }
    }

    /// Returns the bytes that the signature of a certificate covers. They follow its header of four bytes.
    fn signed_range(&self, position: usize) -> Range<usize> {
        let parsed = parse(&self.certificates[position]).expect("a certificate");
        4..4 + parsed.tbs_certificate.as_ref().len()
    }

    /// Returns the certificates after the issuer has signed a mutation of the one at `position`.
    fn reissue(&self, position: usize, mutator: &mut Mutator) -> [Vec<u8>; 3] {
        let mut certificates = self.certificates.clone();
        let certificate = &mut certificates[position];
        let signed = &mut certificate[self.signed_range(position)];
        mutator.overwrite(signed);

        let key = if position == CLIENT {
            &self.intermediate_key
        } else {
            &self.root_key
        };
        let signature = key.sign(signed).expect("a signature");
        certificate.splice(certificate.len() - signature.len().., signature);
        certificates
    }
}

fn is_admitted(certificates: &[Vec<u8>; 3]) -> bool {
    let [client, intermediate, root] = certificates.clone().map(CertificateDer::from);
    let verifier = GoVerifier::new(
        &[root],
        crate::net::tls::provider().signature_verification_algorithms,
    );
    verifier
        .verify_client_cert(&client, &[intermediate], UnixTime::now())
        .is_ok()
}

#[test]
fn no_mutation_admits_a_forged_certificate_or_an_excluded_name() {
    let valid = Chain::new("web.example.com");
    let excluded = Chain::new("admin.example.com");
    assert!(is_admitted(&valid.certificates));

    fuzz(|mutator| {
        let position = mutator.below(ROOT);
        let signed = valid.signed_range(position);
        let mut forged = valid.certificates.clone();
        mutator.overwrite(&mut forged[position][signed]);
        assert_eq!(is_admitted(&forged), forged == valid.certificates);

        // Both issuers exclude the name, so the unchanged one must still refuse it.
        let issuer = INTERMEDIATE + mutator.below(2);
        assert!(!is_admitted(&excluded.reissue(issuer, mutator)));

        let position = mutator.below(ROOT + 1);
        is_admitted(&valid.reissue(position, mutator))
    });
}
