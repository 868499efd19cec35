//! TLS, with certificates that the openssl program makes. All programs run in the directory of these.

mod certificates;
mod clients;
mod making;
mod members;

use crate::tools::{Output, run};
use crate::util::{Conn, Server, free_port, larder, wait_for};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::PathBuf;
use std::process::Command;

/// The flags of a client, for Larder's commands and Redis's tools.
const CLIENT: &str = "--cacert ca.crt --cert client.crt --key client.key";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A directory with a CA, and with its certificates `server` and `client`.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        site.write("names", "subjectAltName=IP:127.0.0.1\n");
        site.self_sign("ca");
        site.issue("server", 30);
        site.issue("client", 30);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
    }

    fn self_sign(&self, name: &str) {
        let usage = "-addext keyUsage=keyCertSign,digitalSignature";
        self.ok(&format!("openssl req -x509 {NEW_KEY} {usage} -subj /CN={name} -keyout {name}.key -out {name}.crt"));
    }

    /// With negative days, the certificate has expired that long ago.
    fn issue(&self, name: &str, days: i32) {
        self.ok(&format!("openssl req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out request"));
        let clock = if days < 0 { format!("faketime -f {}d", 2 * days) } else { String::new() };
        let sign = "openssl x509 -req -in request -CA ca.crt -CAkey ca.key -extfile names";
        self.ok(&format!("{clock} {sign} -days {} -out {name}.crt", days.abs()));
    }

    /// Larder's servers get the files `server` and `ca` from variables, which flags override.
    fn command(&self, line: &str) -> Command {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut command = if words[0] == "larder" { larder(&[]) } else { Command::new(words[0]) };
        command.args(&words[1..]).current_dir(&self.0);
        if ["node", "coordinator", "up"].contains(&words[1]) {
            command
                .env("LARDER_TLS_CERT_FILE", "server.crt")
                .env("LARDER_TLS_KEY_FILE", "server.key");
            command.env("LARDER_TLS_CA_CERT_FILE", "ca.crt");
        }
        if ["coordinator", "up"].contains(&words[1]) {
            command
                .env("LARDER_BACKEND_TIMEOUT_MS", "8000")
                .env("LARDER_CONNECT_TIMEOUT_MS", "4000");
        }
        command
    }

    fn run(&self, line: &str) -> Output {
        run(&mut self.command(line), b"")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, Some(0), "{line}: {output:#?}");
        output.out
    }

    #[track_caller]
    fn fails(&self, line: &str, said: &str) {
        let output = self.run(line);
        assert!(output.code != Some(0) && output.err.contains(said), "{line}: {output:#?}");
    }

    fn start(&self, line: &str) -> Server {
        Server::spawn_command(self.command(&format!("larder {line}")))
    }

    /// Starts a node or a coordinator that has only a TLS port.
    fn serve(&self, line: &str) -> Server {
        self.start(&format!("{line} --port 0 --tls-port {}", free_port()))
    }

    /// Starts a redis-server that has only a TLS port, with this certificate.
    fn redis(&self, name: &str) -> Server {
        let port = free_port();
        let line = format!(
            "redis-server --bind 127.0.0.1 --port 0 --tls-port {port} --tls-cert-file {name}.crt --tls-key-file \
             {name}.key --tls-ca-cert-file ca.crt --repl-diskless-sync-delay 0"
        );
        Server::program(self.command(&line), &format!("127.0.0.1:{port}"))
    }

    #[allow(deprecated, reason = "ring is the only provider")]
    fn conn(&self, addr: &str) -> Conn {
        let certificate = |name| CertificateDer::from_pem_file(self.path(name)).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate("ca.crt")).unwrap();
        let key = PrivateKeyDer::from_pem_file(self.path("client.key")).unwrap();
        let config = rustls::ClientConfig::builder().with_root_certificates(roots);
        Conn::tls(addr, config.with_client_auth_cert(vec![certificate("client.crt")], key).unwrap())
    }

    /// Returns whether redis-cli is served with these flags.
    fn admits(&self, server: &Server, flags: &str) -> bool {
        self.run(&format!("redis-cli -p {} --tls {flags} ping", server.port)).out == "PONG\n"
    }
}

fn await_log(server: &Server, text: &str) {
    wait_for(text, || server.stderr().contains(text));
}

#[track_caller]
fn check_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

/// Returns a value in which a lost or repeated part shows.
fn large(bytes: usize) -> Vec<u8> {
    (0..251).collect::<Vec<u8>>().repeat(bytes / 251)
}
