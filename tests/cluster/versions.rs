//! A peer without a common version of the member protocol, which this test simulates. Both sides must report the
//! reason.

use super::harness::{Cluster, Home, cluster_status};
use crate::util::{EVENTUALLY, wait_ok};
use hmac::{Hmac, KeyInit, Mac};
use larder::membership::ClusterKey;
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

/// Size of a hello message without its optional part.
const HELLO_BYTES: usize = 64;

/// A process that has the cluster's key, but supports other versions.
struct Stranger {
    key: Vec<u8>,
    versions: (u16, u16),
    more: &'static [u8],
}

impl Stranger {
    fn new(home: &Home, versions: (u16, u16), more: &'static [u8]) -> Stranger {
        let key = ClusterKey::read(&home.key()).unwrap();
        Stranger { key: key.bytes().to_vec(), versions, more }
    }

    fn hello(&self) -> Vec<u8> {
        let (lowest, highest) = self.versions;
        [
            &b"LARDER/2\r\n"[..],
            &lowest.to_be_bytes(),
            &highest.to_be_bytes(),
            &[7; 16],
            &[8; 32],
            &(self.more.len() as u16).to_be_bytes(),
            self.more,
        ]
        .concat()
    }

    fn proof(&self, end: &[u8], dialer: &[u8], listener: &[u8]) -> [u8; 32] {
        let digest = Sha256::new().chain_update(b"larder member\0").chain_update(&self.key);
        let mut block = [0; 64];
        block[..32].copy_from_slice(&digest.finalize());
        let mut mac = Hmac::<Sha256>::new(&block.into());
        [end, dialer, listener].iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes().into()
    }

    /// Exchanges hello messages and proofs of the key.
    fn greet(&self, stream: &mut TcpStream, dials: bool) -> io::Result<()> {
        stream.set_read_timeout(Some(EVENTUALLY))?;
        let own = self.hello();
        stream.write_all(&own)?;
        let mut theirs = vec![0; HELLO_BYTES];
        stream.read_exact(&mut theirs)?;
        let more = u16::from_be_bytes([theirs[HELLO_BYTES - 2], theirs[HELLO_BYTES - 1]]);
        theirs.resize(HELLO_BYTES + usize::from(more), 0);
        stream.read_exact(&mut theirs[HELLO_BYTES..])?;
        let (dialer, listener) = if dials { (&own, &theirs) } else { (&theirs, &own) };
        let proofs = [&b"dials"[..], b"listens"].map(|end| self.proof(end, dialer, listener));
        let [ours, wanted] = if dials { proofs } else { [proofs[1], proofs[0]] };
        stream.write_all(&ours)?;
        let mut shown = [0; 32];
        stream.read_exact(&mut shown)?;
        assert_eq!(shown, wanted, "the other end shows the key");
        Ok(())
    }

    /// Connects to a member.
    fn dial(&self, control: &str) -> TcpStream {
        let mut stream = TcpStream::connect(control).unwrap();
        self.greet(&mut stream, true).unwrap();
        stream
    }

    /// Accepts connections of members until the test ends. Returns the address.
    fn listen(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                // A member that stops meanwhile interrupts this.
                self.greet(&mut stream, false).ok();
            }
        });
        addr
    }
}

/// Waits until `larder cluster status` contains this text.
#[track_caller]
fn wait_shown(addr: &str, words: &str) {
    let page = wait_ok(|| {
        let (_, page) = cluster_status(addr);
        if page.contains(words) { Ok(page) } else { Err(format!("no {words:?} in {page}")) }
    });
    assert!(!page.contains("another cluster key"), "{page}");
}

#[test]
fn members_without_a_common_version_say_so() {
    let cluster = Cluster::start(1);
    let words = "speaks member protocol 3 to 4, this server 1: upgrade one step at a time";
    // The stranger connects to an authority.
    let authority = cluster.authority();
    let mut stream = Stranger::new(&cluster.home, (3, 4), b"").dial(&authority.control);
    assert_eq!(stream.read(&mut [0; 64]).unwrap(), 0, "the connection ends");
    authority.wait_logged(&["WARN", "a member was refused", words]);
    wait_shown(&authority.server.addr, &format!("The member at 127.0.0.1 {words}"));
    // A node and a coordinator connect to the stranger.
    let addr = Stranger::new(&cluster.home, (3, 4), b"").listen();
    let members = [cluster.home.node(&[&addr], &[]), cluster.home.coordinator(&[&addr], &[])];
    for member in &members {
        member.wait_logged(&["WARN", "cannot connect to a member", &addr, words]);
        wait_shown(&member.server.addr, &format!("The member at {addr} {words}"));
    }
    for member in members.iter().chain([authority]) {
        let log = member.server.stderr();
        assert!(!log.contains("another cluster key"), "{log}");
    }
    // The cluster is not affected.
    cluster.wait_settled(1);
}

#[test]
fn a_member_that_speaks_more_versions_and_says_more_is_let_in() {
    let cluster = Cluster::start(1);
    let stranger = Stranger::new(&cluster.home, (1, 9), b"what nobody knows yet");
    let mut stream = stranger.dial(&cluster.authority().control);
    // The next part is the nonce of the encryption.
    stream.read_exact(&mut [0; 24]).unwrap();
    let (_, page) = cluster_status(&cluster.authority().server.addr);
    assert!(!page.contains("member protocol"), "{page}");
    // A hello message with invalid versions is rejected.
    let mut stream = TcpStream::connect(&cluster.authority().control).unwrap();
    let stranger = Stranger::new(&cluster.home, (0, 0), b"");
    assert!(stranger.greet(&mut stream, true).is_err());
}
