//! The usual ways to make certificates. What redis-server accepts, Larder accepts too, or says what to change.

use super::{NEW_KEY, Site, await_log};
use crate::util::{free_addr, ok};

/// Makes the certificate `name`, for a new key, with extensions and further flags of `openssl x509`.
fn issue(site: &Site, (name, issuer): (&str, &str), key: &str, extensions: &str, flags: &str) {
    site.write("extensions", extensions.replace(' ', "\n"));
    site.ok(&format!("openssl req {key} -nodes -subj /CN={name} -keyout {name}.key -out request"));
    let sign = format!(
        "openssl x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key -extfile extensions"
    );
    site.ok(&format!("{sign} {flags} -out {name}.crt"));
}

const CA: &str = "basicConstraints=critical,CA:TRUE keyUsage=keyCertSign";
const LEAF: &str = "subjectAltName=IP:127.0.0.1";

/// certbot saves the certificate in cert.pem, and its issuers in chain.pem.
#[test]
fn intermediate_cas_of_the_ca_file_are_sent() {
    let site = Site::new();
    issue(&site, ("upper", "ca"), NEW_KEY, CA, "");
    issue(&site, ("lower", "upper"), NEW_KEY, CA, "");
    issue(&site, ("cert", "lower"), NEW_KEY, LEAF, "");
    site.write("chain.crt", site.read("upper.crt") + &site.read("lower.crt"));
    let flags = "--tls-cert-file cert.crt --tls-key-file cert.key --tls-ca-cert-file chain.crt";
    let node = site.serve(&format!("node {flags} --tls-auth-clients no"));
    assert!(site.admits(&node, "--cacert ca.crt"));

    // A client does the same, and so does a coordinator.
    site.write("all.crt", site.read("chain.crt") + &site.read("ca.crt"));
    let node = site.serve("node");
    site.ok(&format!(
        "larder client {} --tls --cacert all.crt --cert cert.crt --key cert.key ping",
        node.addr
    ));
    let flags = flags.replace("chain.crt", "all.crt");
    let line = format!("coordinator {} {} --tls-cluster yes {flags}", free_addr(), node.addr);
    assert_eq!(site.start(&line).conn().cmd("SET k v"), ok());
}

#[test]
fn a_client_is_admitted_or_the_log_has_the_remedy() {
    let site = Site::new();
    let curve = |name| format!("-newkey ec -pkeyopt ec_paramgen_curve:{name}");
    let (p384, p521) = (curve("P-384"), curve("P-521"));
    for (name, key) in [
        ("rsa", "-newkey rsa:2048"),
        ("p384", &p384),
        ("p521", &p521),
        ("ed", "-newkey ed25519"),
        ("ed448", "-newkey ed448"),
    ] {
        issue(&site, (name, "ca"), key, CA, "");
    }
    let (pss, policy) = ("-sigopt rsa_padding_mode:pss", "certificatePolicies=critical,1.2.3.4");
    let redis = site.redis("server");
    for (issuer, key, extensions, flags, remedy) in [
        ("rsa", "-newkey rsa:2048", LEAF, "-sha512", ""),
        ("rsa", NEW_KEY, LEAF, &format!("{pss} -sigopt rsa_pss_saltlen:digest")[..], ""),
        ("p384", &p384, "extendedKeyUsage=clientAuth", "-sha384", ""),
        ("ca", NEW_KEY, LEAF, "-sha384", ""),
        ("ed", "-newkey ed25519", LEAF, "", ""),
        (
            "ca",
            NEW_KEY,
            LEAF,
            "-sha512",
            "ECDSA and SHA-512, which is not supported: sign it again with SHA-256",
        ),
        ("rsa", NEW_KEY, LEAF, "-sha224", "SHA-224"),
        ("rsa", NEW_KEY, LEAF, &format!("{pss} -sigopt rsa_pss_saltlen:max"), "RSA-PSS"),
        ("ed448", NEW_KEY, LEAF, "", "Ed448"),
        ("p521", NEW_KEY, LEAF, "", "has a key that is not supported: use RSA"),
        ("ca", &p521, LEAF, "", "its key must be RSA"),
        ("ca", NEW_KEY, "basicConstraints=CA:TRUE", "", "CA:FALSE"),
        ("ca", NEW_KEY, policy, "", "without `critical`"),
    ] {
        issue(&site, ("made", issuer), key, extensions, flags);
        site.write("made.crt", site.read("made.crt") + &site.read(&format!("{issuer}.crt")));
        // A server logs only one failure a second.
        let (node, client) = (site.serve("node"), "--cacert ca.crt --cert made.crt --key made.key");
        let admitted = [&redis, &node].map(|server| site.admits(server, client));
        assert_eq!(
            admitted,
            [true, remedy.is_empty()],
            "{issuer} {key} {flags}: {}",
            node.stderr()
        );
        await_log(&node, remedy);
    }
}

#[test]
fn a_client_without_common_algorithms_is_explained() {
    let site = Site::new();
    for (flags, remedy) in [
        ("-groups P-521", "no algorithms in common"),
        ("-tls1_1 -cipher ALL@SECLEVEL=0", "no version of TLS in common"),
    ] {
        let node = site.serve("node");
        site.run(&format!("openssl s_client -connect {} {flags}", node.addr));
        await_log(&node, remedy);
    }
}
