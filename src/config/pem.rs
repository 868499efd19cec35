//! Reads certificates and private keys, as tools, editors and web forms save them. No message shows their content.

use super::decoded;
use crate::net::tls::{KEYS, check_dates, explain, provider};
use anyhow::{Context, Result, anyhow, bail, ensure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of a file. All public CAs together have 0.2 MB.
const BYTES_MAX: u64 = 16 << 20;

/// Reads a certificate with its chain, and its key. Both may be in one file.
pub(crate) fn identity(cert_path: &str, key_path: &str) -> Result<CertifiedKey> {
    let chain = certificates(cert_path.as_ref())?;
    check_dates(&chain[0], UnixTime::now())
        .map_err(|error| anyhow!("{cert_path}: {}", explain(&error)))?;
    let key = key(key_path.as_ref()).with_context(|| format!("cannot read the key {key_path}"))?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            anyhow!("the key {key_path} does not match the first certificate in {cert_path}")
        }
        _ => anyhow!("the key {key_path} is damaged or not supported: use {KEYS}"),
    })
}

/// Reads the CAs in a file and in a directory. Either path may be empty.
pub(crate) fn authorities(file: &str, directory: &str) -> Result<Vec<CertificateDer<'static>>> {
    let mut all = Vec::new();
    if !directory.is_empty() {
        for path in hashed_files(directory)? {
            all.extend(certificates(&path)?);
        }
        ensure!(
            !all.is_empty(),
            "{directory} has no index of CAs: run `openssl rehash {directory}`"
        );
    }
    if !file.is_empty() {
        all.extend(certificates(file.as_ref())?);
    }
    Ok(all)
}

/// Lists the files that OpenSSL would trust in a directory: those with names like `5ed36f99.0`.
pub(super) fn hashed_files(directory: &str) -> Result<Vec<PathBuf>> {
    let is_hashed = |path: &PathBuf| {
        let parts = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
        parts.is_some_and(|(hash, number)| {
            hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u8>().is_ok()
        })
    };
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("cannot read the directory of CAs {directory}"))?;
    let paths = entries.flatten().map(|entry| entry.path());
    // The link to a CA that was deleted may be left.
    Ok(paths.filter(is_hashed).filter(|path| path.exists()).collect())
}

/// Reads at least one certificate.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let parse = || -> Result<Vec<CertificateDer<'static>>> {
        let all = match read(path)? {
            Content::Der(bytes) => vec![CertificateDer::from(bytes)],
            Content::Pem(text) => CertificateDer::pem_slice_iter(text.as_bytes())
                .collect::<Result<Vec<_>, _>>()
                .map_err(|_| anyhow!("its Base64 is damaged"))?,
        };
        ensure!(
            !all.is_empty(),
            "it has no line -----BEGIN CERTIFICATE-----; `openssl x509 -in FILE` converts other forms"
        );
        for (certificate, number) in all.iter().zip(1..) {
            let is_sound = RootCertStore::empty().add(certificate.clone()).is_ok();
            ensure!(is_sound, "certificate {number} is damaged, or is neither PEM nor DER");
        }
        Ok(all)
    };
    parse().with_context(|| format!("cannot read the certificate {}", path.display()))
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    let key = match read(path)? {
        Content::Der(bytes) => PrivateKeyDer::try_from(bytes).ok(),
        Content::Pem(text) if text.contains(" ENCRYPTED") || text.contains(",ENCRYPTED") => {
            bail!("it has a passphrase: remove that with `openssl pkey -in OLD -out NEW`")
        }
        Content::Pem(text) => PrivateKeyDer::from_pem_slice(text.as_bytes()).ok(),
    };
    key.context("it has no intact private key in PEM or DER")
}

enum Content {
    Der(Vec<u8>),
    /// Only the sections, without stray white space.
    Pem(String),
}

fn read(path: &Path) -> Result<Content> {
    let metadata = std::fs::metadata(path)?;
    // A pipe could block a reload forever.
    ensure!(metadata.is_file(), "it is not a regular file");
    ensure!(metadata.len() <= BYTES_MAX, "it is larger than {} MB", BYTES_MAX >> 20);
    let mut bytes = Vec::new();
    decoded(std::fs::File::open(path)?).read_to_end(&mut bytes)?;
    // Comments around the sections may be in any encoding.
    let text = String::from_utf8_lossy(&bytes);
    let mut clean = String::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let parts = section.split_once("-----END ").and_then(|(it, _)| it.split_once("-----"));
        let (label, body) = parts.context("it is cut off: a line -----END is missing")?;
        // A copy from JSON or a variable has escapes for its line breaks.
        let body: String = body.replace("\\n", "").replace("\\r", "").split_whitespace().collect();
        clean += &format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    }
    let is_der = clean.is_empty() && bytes.first() == Some(&0x30);
    Ok(if is_der { Content::Der(bytes) } else { Content::Pem(clean) })
}
