//! A port that forwards connections to a server, and can break one at a given request, or be slow.

use std::io::{Read, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

/// When dropped, the port is closed, with all connections.
pub struct Gate {
    listener: TcpListener,
    /// Both ends of all connections. `None` once the port is to be closed.
    streams: Arc<Mutex<Option<Vec<TcpStream>>>>,
    thread: Option<JoinHandle<()>>,
}

/// Breaks the first connection on which a client sends this word. The server does not notice.
#[derive(Clone, Copy)]
pub struct Cut {
    pub word: &'static str,
    /// The server gets the request, and only its reply is lost.
    pub is_forwarded: bool,
}

impl Gate {
    pub fn open(address: &str, server: &str) -> Gate {
        Gate::open_with(address, server, None)
    }

    pub fn open_with(address: &str, server: &str, cut: Option<Cut>) -> Gate {
        Gate::start(address, server, cut, |_| ())
    }

    /// Each connection takes at most a megabyte of requests a second.
    pub fn open_slow(address: &str, server: &str) -> Gate {
        Gate::start(address, server, None, |requests| {
            sleep(Duration::from_micros(requests.len() as u64))
        })
    }

    /// Calls `action` before it forwards a request with this word.
    pub fn open_watching(
        address: &str,
        server: &str,
        word: &'static str,
        action: impl Fn() + Send + Sync + 'static,
    ) -> Gate {
        Gate::start(address, server, None, move |requests| {
            if contains(requests, word) {
                action();
            }
        })
    }

    fn start(
        address: &str,
        server: &str,
        cut: Option<Cut>,
        inspect: impl Fn(&[u8]) + Send + Sync + 'static,
    ) -> Gate {
        let inspect = Arc::new(inspect);
        let (listener, server) = (TcpListener::bind(address).unwrap(), server.to_owned());
        let (streams, cut) = (Arc::new(Mutex::new(Some(Vec::new()))), Arc::new(Mutex::new(cut)));
        let (shared, accepting) = (streams.clone(), listener.try_clone().unwrap());
        let thread = spawn(move || {
            for near in accepting.incoming().map_while(Result::ok) {
                let Some(streams) = &mut *shared.lock().unwrap() else { return };
                let Ok(far) = TcpStream::connect(&server) else { continue };
                let [client, other_client] = [0; 2].map(|_| near.try_clone().unwrap());
                let [server, other_server] = [0; 2].map(|_| far.try_clone().unwrap());
                let cut = cut.clone();
                let inspect = inspect.clone();
                spawn(move || forward(client, server, &cut, &*inspect));
                spawn(move || reply(other_server, other_client));
                streams.extend([near, far]);
            }
        });
        Gate { listener, streams, thread: Some(thread) }
    }
}

fn contains(requests: &[u8], word: &str) -> bool {
    requests.windows(word.len()).any(|window| window == word.as_bytes())
}

fn reply(mut server: TcpStream, mut client: TcpStream) {
    copy(&mut server, &mut client).ok();
    client.shutdown(Shutdown::Both).ok();
}

fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    cut: &Mutex<Option<Cut>>,
    inspect: impl Fn(&[u8]),
) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        let requests = &buffer[..length];
        inspect(requests);
        let cut = cut.lock().unwrap().take_if(|cut| contains(requests, cut.word));
        if cut.is_some() {
            client.shutdown(Shutdown::Both).ok();
        }
        if cut.is_none_or(|cut| cut.is_forwarded) && server.write_all(requests).is_err() {
            break;
        }
        if cut.is_some() {
            return;
        }
    }
    server.shutdown(Shutdown::Both).ok();
}

impl Drop for Gate {
    fn drop(&mut self) {
        for stream in self.streams.lock().unwrap().take().into_iter().flatten() {
            stream.shutdown(Shutdown::Both).ok();
        }
        // Wakes the thread, and frees the port even if a child that is starting has a copy of the socket.
        socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both).ok();
        self.thread.take().map(JoinHandle::join);
    }
}
