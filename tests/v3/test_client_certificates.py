"""Client certificates under etcd's options. etcd 3.5 judges each chain too."""

import ssl
from dataclasses import dataclass

import pytest
from fixture.processes import run, wait_for
from test_options import Authority, Host, status

CA = "basicConstraints=CA:TRUE\n"
CLIENT = "extendedKeyUsage=clientAuth\n"
POLICY = "certificatePolicies=critical,1.2.3.4\n"
EXPLICIT = "policyConstraints=critical,requireExplicitPolicy:0\n"
UNKNOWN = "1.2.3.5=critical,ASN1:NULL\n"
LIMITS = "permitted;DNS:a.test,excluded;DNS:no.a.test,permitted;IP:10.0.0.0/255.0.0.0,permitted;email:a.test,permitted;URI:.a.test"
KEYS = {
    **{curve: f"EC -pkeyopt ec_paramgen_curve:{curve}" for curve in ("P-256", "P-384", "P-521")},
    **{f"RSA-{bits}": f"RSA -pkeyopt rsa_keygen_bits:{bits}" for bits in (1024, 2048)},
    "RSA-e3": "RSA -pkeyopt rsa_keygen_pubexp:3",
    "Ed25519": "ED25519",
}


@dataclass
class Link:
    """A certificate of a chain. Without extensions it has version 1. `options` are for the command that signs it."""

    extensions: str = CLIENT
    key: str = "P-256"
    options: str = ""


def constrain(names):
    return [Link(f"{CA}nameConstraints=critical,{LIMITS}"), Link(CA), Link(f"subjectAltName={names}")]


# Each chain begins with its root.
ACCEPTED = {
    "usual": [Link(CA), Link()],
    "marked as a CA": [Link(CA), Link(CA)],
    "version 1": [Link(""), Link("")],
    "version 1 below an intermediate": [Link(CA), Link(CA), Link("")],
    "any usage": [Link(CA), Link(CA + "extendedKeyUsage=anyExtendedKeyUsage"), Link("extendedKeyUsage=anyExtendedKeyUsage")],
    "critical policies": [Link(CA + POLICY), Link(CA + POLICY), Link(POLICY + "subjectAltName=DNS:*.a.test")],
    "required policy": [Link(CA), Link(CA + POLICY + EXPLICIT + "inhibitAnyPolicy=critical,0"), Link(POLICY)],
    "no digitalSignature": [Link(CA), Link("keyUsage=critical,keyEncipherment")],
    "pathlen": [Link("basicConstraints=CA:TRUE,pathlen:1"), Link("basicConstraints=CA:TRUE,pathlen:0"), Link(CA)],
    "permitted names": constrain("DNS:X.A.test,IP:10.1.1.1,email:u@a.test,URI:spiffe://x.a.test/u"),
    "self-signed": [Link()],
    "listed without its CA": [Link(CA), Link()],
    "P-384": [Link(CA, "P-384"), Link(key="P-384", options="-sha384")],
    "Ed25519": [Link(CA, "Ed25519"), Link(key="Ed25519")],
    "RSA": [Link(CA, "RSA-2048"), Link(key="RSA-2048", options="-sha512")],
    "PSS": [Link(CA, "RSA-2048"), Link(options="-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest")],
    "exponent 3": [Link(CA), Link(key="RSA-e3")],
    "RSA-1024 root with SHA-1": [Link(CA, "RSA-1024", "-sha1"), Link()],
}
REFUSED = {
    "unlisted root": [Link(CA), Link(CA)],
    "replaced root": [Link(CA), Link(CA), Link("")],
    "expired": [Link(CA), Link(CA, options="-days -1")],
    "expired intermediate": [Link(CA), Link(CA, options="-days -1"), Link("")],
    "expired root": [Link(CA, options="-days -1"), Link(CA)],
    "for servers": [Link(CA), Link("extendedKeyUsage=serverAuth")],
    "intermediate for servers": [Link(CA), Link(CA + "extendedKeyUsage=serverAuth"), Link("")],
    "root for servers": [Link(CA + "extendedKeyUsage=serverAuth"), Link()],
    "issued by a client": [Link(CA), Link(), Link()],
    "issued by a client of version 1": [Link(CA), Link(""), Link("")],
    "no keyCertSign": [Link(CA), Link(CA + "keyUsage=digitalSignature"), Link()],
    "pathlen of the root": [Link("basicConstraints=CA:TRUE,pathlen:0"), Link(CA), Link()],
    "pathlen of an intermediate": [Link(CA), Link("basicConstraints=CA:TRUE,pathlen:0"), Link(CA), Link("")],
    "unknown extension": [Link(CA), Link(UNKNOWN)],
    "unknown extension of the root": [Link(CA + UNKNOWN), Link()],
    "missing policy": [Link(CA), Link(CA + POLICY + EXPLICIT), Link("certificatePolicies=1.2.3.9")],
    "SHA-1": [Link(CA, "RSA-2048"), Link(options="-sha1")],
    "other domain": constrain("DNS:a.test,DNS:xa.test"),
    "excluded domain": constrain("DNS:x.NO.a.test"),
    "other address": constrain("IP:11.0.0.1"),
    "other address family": constrain("IP:a00::1"),
    "other mailbox": constrain("email:u@b.test"),
    "other URI": constrain("URI:spiffe://a.test/u"),
}
# Only etcd accepts these; docs/security/tls.md lists them.
UNSUPPORTED = {
    "ECDSA with SHA-512": [Link(CA), Link(options="-sha512")],
    "P-521": [Link(CA), Link(key="P-521")],
    "P-521 root": [Link(CA, "P-521"), Link()],
    "RSA-1024": [Link(CA), Link(key="RSA-1024")],
}
CHAINS = ACCEPTED | REFUSED | UNSUPPORTED


class Chains:
    """The files of all chains, and one CA file for them."""

    def __init__(self, processes):
        self.processes, self.folder, self.identities = processes, processes.folder, {}
        self.authority, self.bundle = Authority(self.folder), self.folder / "bundle"
        self.server, listed = self.authority.issue("member"), {}
        for name, links in CHAINS.items():
            issued, key = self.issue(name, links)
            listed[name] = issued[-1 if name == "listed without its CA" else 0]
            (self.folder / f"{name}.pem").write_text("".join(reversed(issued)))
            self.identities[name] = self.folder / f"{name}.pem", key
        del listed["unlisted root"]
        (self.folder / "P-256-0.key").rename(self.folder / "first.key")
        listed["replaced root"] = self.issue("replaced root", [Link(CA)])[0][0]
        (self.folder / "first.key").rename(self.folder / "P-256-0.key")
        self.bundle.write_text(self.authority.cert.read_text() + "".join(listed.values()))

    def issue(self, name, links):
        """Return the certificates of a chain, and the key of the last. Chains share their keys."""
        issued, signer = [], None
        for depth, link in enumerate(links):
            key, cert, extensions = (self.folder / f"{link.key}-{depth}.{end}" for end in ("key", "crt", "ext"))
            if not key.exists():
                run("openssl", "genpkey", "-algorithm", *KEYS[link.key].split(), "-out", key)
                run("openssl", "pkey", "-in", key, "-pubout", "-out", f"{key}.pub")
            extensions.write_text(link.extensions)
            options = [*link.options.split(), *(["-extfile", extensions] if link.extensions else [])]
            options += [*signer, "-force_pubkey", f"{key}.pub"] if signer else ["-key", key]
            run("openssl", "x509", "-new", "-subj", f"/CN={name} {depth}", "-out", cert, *options)
            issued.append(cert.read_text())
            signer = ["-CA", cert, "-CAkey", key]
        return issued, key

    def start(self, programs, name, *options):
        host = Host(programs, self.processes, name, "https")
        files = [f"--cert-file={self.server[0]}", f"--key-file={self.server[1]}", f"--trusted-ca-file={self.bundle}"]
        host.start(*host.flags(), *files, "--client-cert-auth", *options)
        wait_for(lambda: self.is_served(host, "critical policies" if options else "usual"), f"{name} serves")
        return host

    def is_served(self, host, name, version=None):
        context = self.authority.context(version=version, ciphers="DEFAULT:@SECLEVEL=0")
        context.load_cert_chain(*self.identities[name])
        return status(host.port, "/version", context) == 200


@pytest.fixture(scope="module")
def chains(shared_processes):
    with pytest.MonkeyPatch.context() as patch:
        # Each run of openssl would load all CAs of the system.
        patch.setenv("SSL_CERT_FILE", "/dev/null")
        return Chains(shared_processes)


@pytest.fixture(scope="module")
def servers(chains, programs, upstream35):
    return chains.start(upstream35, "etcd"), chains.start(programs, "oxetcd")


@pytest.mark.parametrize("name", CHAINS)
def test_a_chain_is_judged_as_by_etcd(chains, servers, name):
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        assert [chains.is_served(host, name, version) for host in servers] == [name not in REFUSED, name in ACCEPTED]


@pytest.mark.parametrize("name", ["marked as a CA", "version 1 below an intermediate", "any usage", "critical policies"])
def test_our_etcdctl_sends_what_etcd_accepts(chains, servers, programs, name):
    for host in servers:
        flags = chains.authority.flags(chains.identities[name])
        assert run(programs / "etcdctl", "v3", "--endpoints", host.url, *flags, "put", "k", "v") == "OK\n"


def test_allowed_names_apply_beside_critical_policies(chains, programs):
    host = chains.start(programs, "named", "--client-cert-allowed-hostname=x.a.test")
    names = ["critical policies", "permitted names", "required policy", "version 1"]
    assert [chains.is_served(host, name) for name in names] == [True, True, False, False]
