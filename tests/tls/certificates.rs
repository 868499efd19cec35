//! Certificates and settings: good ones in all their forms, bad ones, and replacing them.

use super::{CLIENT, Site, await_log, check_has};
use crate::util::{Server, free_port, ok, wait_for};

/// Returns what OpenSSL prints about a handshake.
fn handshake(site: &Site, server: &Server, flags: &str) -> String {
    let client = "openssl s_client -cert client.crt -key client.key -nameopt RFC2253";
    site.run(&format!("{client} -connect {} {flags}", server.addr)).out
}

#[test]
fn a_server_does_not_start_with_bad_files_or_settings() {
    let site = Site::new();
    site.issue("old", -2);
    site.ok("openssl pkey -in server.key -aes128 -passout pass:secret -out locked.key");
    site.write("cut.crt", &site.read("server.crt")[..200]);
    for (flags, said) in [
        (
            "--tls-cert-file old.crt --tls-key-file old.key",
            "old.crt: the certificate has expired, at 20",
        ),
        (
            "--tls-key-file client.key",
            "client.key does not match the first certificate in server.crt",
        ),
        ("--tls-cert-file none.crt", "cannot read the certificate none.crt: No such file"),
        ("--tls-cert-file cut.crt", "cut off"),
        ("--tls-cert-file server.key", "BEGIN CERTIFICATE"),
        ("--tls-key-file locked.key", "passphrase"),
        ("--tls-key-file=", "give both"),
        ("--tls-ca-cert-file=", "tls-auth-clients"),
        ("--tls-ca-cert-dir .", "openssl rehash"),
        ("--tls-protocols TLSv1.1", "only TLSv1.2 and TLSv1.3"),
        ("--tls-ciphers HIGH:!AES128", "not supported"),
        ("--tls-ciphers DHE-RSA-AES128-SHA", "no supported suite"),
        ("--cluster-key-file larder.key", "--tls-cluster yes"),
    ] {
        site.fails(&format!("larder node --port 0 --tls-port {} {flags}", free_port()), said);
    }
    let port = free_port();
    site.fails(&format!("larder up --port {port} --tls-port {}", port + 1), "--port 0");
    site.fails(&format!("larder node --port {port} --tls-port {port}"), "--port 0");
    site.fails("larder up --port 0 --tls-cluster yes", "needs --tls-port");
}

#[test]
fn files_work_as_people_save_them() {
    let site = Site::new();
    let node = site.serve("node");
    let mut conn = site.conn(&node.addr);
    site.issue("new", 30);
    let pem = ["new.key", "new.crt", "ca.crt"].map(|name| site.read(name)).concat();
    let forms: [Vec<u8>; 8] = [
        format!("\u{feff}{}", pem.replace('\n', "\r\n")).into(),
        format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [b"Bag Attributes\n  friendlyName: caf\xe9\n", pem.as_bytes()].concat(),
        pem.replace('\n', "\r").into(),
        pem.replace('\n', " \n\n    ").into(),
        pem.replace('\n', " ").into(),
        pem.replace('\n', "\\n").into(),
        pem.replace("-\n-", "--").trim_end().into(),
    ];
    for form in forms {
        site.write("all.pem", form);
        assert_eq!(conn.cmd("CONFIG SET tls-cert-file all.pem tls-key-file all.pem"), ok());
        check_has(&handshake(&site, &node, ""), "1 s:CN=ca");
    }
    site.ok("openssl x509 -in server.crt -outform DER -out cert.der");
    site.ok("openssl pkey -in server.key -outform DER -out key.der");
    assert_eq!(conn.cmd("CONFIG SET tls-cert-file cert.der tls-key-file key.der"), ok());
    check_has(&handshake(&site, &node, ""), "subject=CN=server");
}

#[test]
fn a_reload_takes_good_certificates_only() {
    let site = Site::new();
    let node = site.serve("node");
    let mut conn = site.conn(&node.addr);
    let shows = |name: &str| handshake(&site, &node, "").contains(&format!("subject=CN={name}"));
    site.issue("new", 3);
    check_has(&conn.cmd("CONFIG SET tls-cert-file new.crt timeout 99").text(), "does not match");
    assert_eq!(conn.cmd("CONFIG GET tls-cert-file").items()[1].text(), "server.crt");
    assert_eq!(conn.cmd("CONFIG GET timeout").items()[1].text(), "0");

    std::fs::rename(site.path("new.crt"), site.path("server.crt")).unwrap();
    await_log(&node, "the old certificates stay in use: the key server.key does not match");
    assert!(shows("server"));
    assert_eq!(conn.cmd("CONFIG SET timeout 99"), ok());
    site.write("server.key", site.read("new.key"));
    wait_for("the new certificate", || shows("new"));
    await_log(&node, "expires within a week");
    assert_eq!(conn.cmd("PING").text(), "PONG");
}

#[test]
fn clients_need_a_trusted_certificate() {
    let site = Site::new();
    site.issue("old", -2);
    site.self_sign("own");
    let node = site.serve("node");
    let mut conn = site.conn(&node.addr);
    let with = |name: &str| format!("--cacert ca.crt --cert {name}.crt --key {name}.key");
    let clients = [with("old"), with("own"), "--cacert ca.crt".into(), with("client")];
    let admitted = || clients.each_ref().map(|flags| site.admits(&node, flags));
    assert_eq!(admitted(), [false, false, false, true]);
    await_log(&node, "the certificate has expired");
    assert_eq!(conn.cmd("CONFIG SET tls-auth-clients optional"), ok());
    assert_eq!(admitted(), [false, false, true, true]);
    assert_eq!(conn.cmd("CONFIG SET tls-auth-clients no"), ok());
    assert_eq!(admitted(), [true; 4]);

    site.ok("mkdir cas");
    site.ok("cp own.crt cas");
    site.ok("openssl rehash cas");
    // This one is not in the index.
    site.ok("cp ca.crt cas");
    let change = "CONFIG SET tls-auth-clients yes tls-ca-cert-dir cas tls-ca-cert-file \"\"";
    assert_eq!(conn.cmd(change), ok());
    assert_eq!(admitted(), [false, true, false, false]);
}

#[test]
fn the_key_exchange_is_a_cheap_one_if_the_client_knows_any() {
    let site = Site::new();
    let node = site.serve("node");
    for (flags, chosen) in [
        ("-groups X25519:P-384", "X25519"),
        ("-tls1_2 -groups P-384:X25519:P-256", "X25519"),
        ("-groups P-384:P-256", "prime256v1"),
        ("-groups P-384", "secp384r1"),
    ] {
        check_has(&handshake(&site, &node, flags), chosen);
    }
}

#[test]
fn versions_and_suites_can_be_restricted() {
    let site = Site::new();
    let (suite, cipher) = ("TLS_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256");
    let node = site.serve(&format!("node --tls-ciphersuites {suite} --tls-ciphers {cipher}:!MD5"));
    let mut conn = site.conn(&node.addr);
    check_has(&handshake(&site, &node, ""), suite);
    check_has(&handshake(&site, &node, "-tls1_2"), cipher);
    for (version, other) in [("TLSv1.3", "-tls1_2"), ("TLSv1.2", "-tls1_3")] {
        assert_eq!(conn.cmd(&format!("CONFIG SET tls-protocols {version}")), ok());
        check_has(&handshake(&site, &node, other), "Cipher is (NONE)");
        assert!(site.admits(&node, CLIENT));
        site.ok(&format!("larder client {CLIENT} rediss://{} ping", node.addr));
    }
}

#[test]
fn a_certificate_must_permit_its_use() {
    let site = Site::new();
    for usage in ["serverAuth", "clientAuth"] {
        site.write("names", format!("extendedKeyUsage={usage}\n"));
        site.issue(usage, 30);
    }
    let no_client = "serverAuth.crt: the certificate's extendedKeyUsage lacks clientAuth";
    let no_server = "clientAuth.crt: the certificate's extendedKeyUsage lacks serverAuth";
    let node = site.serve("node --tls-cluster yes");
    let mut conn = site.conn(&node.addr);
    for (prefix, name, said) in [
        ("tls", "serverAuth", no_client),
        ("tls-client", "serverAuth", no_client),
        ("tls", "clientAuth", no_server),
    ] {
        let cert = format!("{prefix}-cert-file {name}.crt");
        let key = format!("{prefix}-key-file {name}.key");
        let start = format!("larder node --port 0 --tls-port {} --tls-cluster yes", free_port());
        site.fails(&format!("{start} --{cert} --{key}"), said);
        check_has(&conn.cmd(&format!("CONFIG SET {cert} {key}")).text(), said);
        check_has(&handshake(&site, &node, ""), "subject=CN=server\n");
    }

    let file = "port 0\ntls-port 6379\ntls-ca-cert-file ca.crt\ntls-cert-file serverAuth.crt\n\
                tls-key-file serverAuth.key\n";
    let check = |rest: &str| {
        site.write("tls.conf", format!("{file}{rest}"));
        "larder config check tls.conf"
    };
    site.ok(check(""));
    site.fails(check("nodes 2"), no_client);
    site.fails(check("tls-cluster yes"), "give tls-client-cert-file");
    site.fails(check("tls-cluster yes\ntls-auth-clients optional"), no_client);
    site.ok(check("tls-cluster yes\ntls-auth-clients no"));
    site.ok(check(
        "tls-cluster yes\ntls-client-cert-file clientAuth.crt\ntls-client-key-file clientAuth.key",
    ));
}
