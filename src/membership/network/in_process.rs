//! The transport between the members of a server that opens no TCP port (`net/in_process.rs`). It leaves all other
//! addresses to TCP.

use super::address::socket_addr;
use super::socket::Socket;
use crate::net::{StdStream, in_process};
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::{Multiaddr, Transport};
use std::future::{Ready, ready};
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc::{Receiver, channel};

/// The most connections that wait to be accepted. A member that is refused dials again.
const BACKLOG: usize = 16;

#[derive(Default)]
pub(super) struct InProcess(Option<Listener>);

struct Listener {
    id: ListenerId,
    addr: Multiaddr,
    is_announced: bool,
    arriving: Receiver<UnixStream>,
}

fn private(addr: &Multiaddr) -> Result<String, TransportError<io::Error>> {
    let found = socket_addr(addr).filter(|&addr| in_process::is_private(addr));
    found
        .map(|addr| addr.to_string())
        .ok_or_else(|| TransportError::MultiaddrNotSupported(addr.clone()))
}

fn socket(stream: UnixStream) -> io::Result<Socket> {
    StdStream::Unix(stream).register().map(Socket)
}

impl Transport for InProcess {
    type Output = Socket;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Socket>>;
    type Dial = Ready<io::Result<Socket>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        let (sender, arriving) = channel(BACKLOG);
        in_process::listen(private(&addr)?, move |stream| sender.try_send(stream).is_ok());
        self.0 = Some(Listener { id, addr, is_announced: false, arriving });
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.0.take_if(|listener| listener.id == id).is_some()
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        _: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let stream = in_process::connect(&private(&addr)?);
        Ok(ready(stream.unwrap_or(Err(ErrorKind::ConnectionRefused.into())).and_then(socket)))
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let Some(Listener { id, addr, is_announced, arriving }) = &mut self.get_mut().0 else {
            return Poll::Pending;
        };
        if !std::mem::replace(is_announced, true) {
            return Poll::Ready(TransportEvent::NewAddress {
                listener_id: *id,
                listen_addr: addr.clone(),
            });
        }
        let Poll::Ready(Some(stream)) = arriving.poll_recv(cx) else { return Poll::Pending };
        Poll::Ready(TransportEvent::Incoming {
            listener_id: *id,
            upgrade: ready(socket(stream)),
            local_addr: addr.clone(),
            send_back_addr: addr.clone(),
        })
    }
}
