//! The versions and cipher suites of TLS, by OpenSSL's names. The result never permits more than the setting does.

use anyhow::{Result, bail, ensure};
use rustls::crypto::ring::cipher_suite::*;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// Classes of OpenSSL that contain all suites of rustls for TLS 1.2, and those that contain none.
const ALL: &str = "ALL DEFAULT HIGH ECDHE EECDH kECDHE kEECDH TLSv1.2";
const NONE: &str = "MEDIUM LOW EXP EXPORT NULL aNULL eNULL ADH AECDH DH DHE EDH DSS kRSA RSA PSK SRP DES 3DES RC2 RC4 \
                    IDEA SEED ARIA CAMELLIA MD5 SHA SHA1 SSLv2 SSLv3 TLSv1 @STRENGTH";

/// Parses `tls-protocols`.
pub(super) fn versions(text: &str) -> Result<Vec<&'static SupportedProtocolVersion>> {
    if text.trim().is_empty() {
        return Ok(rustls::ALL_VERSIONS.to_vec());
    }
    let mut versions = Vec::new();
    for word in text.split_whitespace() {
        match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(&TLS12),
            "tlsv1.3" => versions.push(&TLS13),
            "tlsv1" | "tlsv1.1" => {}
            _ => bail!("tls-protocols: {word:?} is unknown: expected TLSv1.2, TLSv1.3 or both"),
        }
    }
    ensure!(!versions.is_empty(), "tls-protocols: only TLSv1.2 and TLSv1.3 are supported");
    Ok(versions)
}

/// Parses `tls-ciphersuites`, which is for TLS 1.3, and `tls-ciphers`.
pub(super) fn suites(of_tls13: &str, of_tls12: &str) -> Result<Vec<SupportedCipherSuite>> {
    let tls13 = [
        ("TLS_AES_256_GCM_SHA384", TLS13_AES_256_GCM_SHA384),
        ("TLS_AES_128_GCM_SHA256", TLS13_AES_128_GCM_SHA256),
        ("TLS_CHACHA20_POLY1305_SHA256", TLS13_CHACHA20_POLY1305_SHA256),
    ];
    let tls12 = [
        ("ECDHE-ECDSA-AES256-GCM-SHA384", TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
        ("ECDHE-ECDSA-AES128-GCM-SHA256", TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
        ("ECDHE-ECDSA-CHACHA20-POLY1305", TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
        ("ECDHE-RSA-AES256-GCM-SHA384", TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
        ("ECDHE-RSA-AES128-GCM-SHA256", TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
        ("ECDHE-RSA-CHACHA20-POLY1305", TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ];
    let first = select("tls-ciphersuites", of_tls13, &tls13)?;
    Ok([first, select("tls-ciphers", of_tls12, &tls12)?].concat())
}

fn select(
    param: &str,
    list: &str,
    known: &[(&str, SupportedCipherSuite)],
) -> Result<Vec<SupportedCipherSuite>> {
    let names = known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(":");
    let list = if list.is_empty() { "ALL" } else { list };
    let (mut chosen, mut excluded) = (Vec::new(), Vec::new());
    for word in list.split([':', ',', ' ']).filter(|word| !word.is_empty()) {
        let name = word.trim_start_matches(['!', '-']);
        let is_in = |classes: &str| classes.split(' ').any(|class| class == name);
        let is_understood = name.contains(['-', '_']) || is_in(ALL) || is_in(NONE);
        ensure!(is_understood, "{param}: {word:?} is not supported: list some of {names}");
        let target = if name == word { &mut chosen } else { &mut excluded };
        for (_, suite) in known.iter().filter(|(own, _)| *own == name || is_in(ALL)) {
            if !target.contains(suite) {
                target.push(*suite);
            }
        }
    }
    chosen.retain(|suite| !excluded.contains(suite));
    ensure!(!chosen.is_empty(), "{param} leaves no supported suite: list some of {names}");
    Ok(chosen)
}
