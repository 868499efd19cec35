//! The state of a connection (login, database, protocol, transaction), so that the prompt can show it and a new
//! connection can restore it.

use super::Options;
use super::reply::Reply;

#[derive(Debug)]
pub(crate) struct State {
    /// The user, if one was given, and the password.
    pub(crate) login: Option<(Option<Vec<u8>>, Vec<u8>)>,
    pub(crate) db: u32,
    pub(crate) resp3: bool,
    pub(crate) in_transaction: bool,
    /// Whether keys are watched for the next transaction.
    is_watching: bool,
    /// The requests queued by the transaction. Those that do not change the state are empty.
    queued: Vec<Vec<Vec<u8>>>,
    muted: Muted,
}

/// The mode set by `CLIENT REPLY`, so that the client does not wait for replies that will not arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Muted {
    No,
    Next,
    Yes,
}

impl State {
    pub(crate) fn new(options: &Options) -> State {
        let user = options.user.as_ref().map(|user| user.as_bytes().to_vec());
        State {
            login: options.password.as_ref().map(|word| (user, word.as_bytes().to_vec())),
            db: options.db,
            resp3: options.resp3,
            in_transaction: false,
            is_watching: false,
            queued: Vec::new(),
            muted: Muted::No,
        }
    }

    /// Returns what a new connection cannot restore, if there is anything.
    pub(crate) fn bound_to_connection(&self) -> Option<&'static str> {
        match (self.in_transaction, self.is_watching) {
            (true, _) => Some("the transaction"),
            // Without them, EXEC would overwrite what others have written.
            (false, true) => Some("the watched keys"),
            (false, false) => None,
        }
    }

    /// Resets the state that ends with a connection.
    pub(crate) fn disconnected(&mut self) {
        self.muted = Muted::No;
        self.end_transaction();
    }

    /// Ends the transaction, and returns its requests.
    fn end_transaction(&mut self) -> Vec<Vec<Vec<u8>>> {
        (self.in_transaction, self.is_watching) = (false, false);
        std::mem::take(&mut self.queued)
    }

    /// Returns whether this request gets a reply. Must be called once for each request sent.
    pub(crate) fn will_answer(&mut self, args: &[Vec<u8>]) -> bool {
        if let [client, reply, mode] = args
            && client.eq_ignore_ascii_case(b"client")
            && reply.eq_ignore_ascii_case(b"reply")
        {
            match mode.to_ascii_lowercase().as_slice() {
                b"off" => self.muted = Muted::Yes,
                b"skip" if self.muted != Muted::Yes => {
                    self.muted = Muted::Next;
                    return false;
                }
                b"on" => self.muted = Muted::No,
                _ => {}
            }
        }
        match self.muted {
            Muted::No => true,
            Muted::Yes if matches!(args, [name] if name.eq_ignore_ascii_case(b"reset")) => {
                self.muted = Muted::No;
                true
            }
            Muted::Yes => false,
            Muted::Next => {
                self.muted = Muted::No;
                false
            }
        }
    }

    /// Updates the state after a successful request.
    pub(crate) fn note(&mut self, args: &[Vec<u8>], reply: &Reply) {
        let Some((name, rest)) = args.split_first() else {
            return;
        };
        let name = name.to_ascii_lowercase();
        if matches!(reply, Reply::Status(text) if text == "QUEUED") {
            let changes_state = [&b"select"[..], b"auth", b"hello"].contains(&name.as_slice());
            self.queued.push(if changes_state { args.to_vec() } else { Vec::new() });
            return;
        }
        if name == b"exec" || name == b"discard" {
            let queued = self.end_transaction();
            if let Reply::Array(replies) = reply {
                queued.iter().zip(replies).for_each(|(args, reply)| self.note(args, reply));
            }
        }
        if reply.is_error() {
            return;
        }
        match (name.as_slice(), rest) {
            (b"multi", _) => self.in_transaction = true,
            (b"watch", _) => self.is_watching = true,
            (b"unwatch", _) => self.is_watching = false,
            (b"select", [db]) => {
                let db = std::str::from_utf8(db).ok().and_then(|db| db.parse().ok());
                self.db = db.unwrap_or(self.db);
            }
            (b"auth", [password]) => self.login = Some((None, password.clone())),
            (b"auth", [user, password]) => {
                self.login = Some((Some(user.clone()), password.clone()));
            }
            (b"hello", rest) => {
                self.resp3 = matches!(reply, Reply::Map(_));
                let auth = rest.iter().position(|word| word.eq_ignore_ascii_case(b"auth"));
                if let Some([user, password, ..]) = auth.and_then(|at| rest.get(at + 1..)) {
                    self.login = Some((Some(user.clone()), password.clone()));
                }
            }
            (b"reset", _) => {
                self.db = 0;
                self.resp3 = false;
                self.end_transaction();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> State {
        State {
            login: None,
            db: 0,
            resp3: false,
            in_transaction: false,
            is_watching: false,
            queued: Vec::new(),
            muted: Muted::No,
        }
    }

    fn args(line: &str) -> Vec<Vec<u8>> {
        line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
    }

    fn ok() -> Reply {
        Reply::Status("OK".into())
    }

    #[test]
    fn follows_what_is_sent() {
        let mut state = state();
        state.note(&args("SELECT 3"), &ok());
        state.note(&args("select 99"), &Reply::Error("ERR DB index is out of range".into()));
        assert_eq!(state.db, 3);
        state.note(&args("auth pass"), &ok());
        assert_eq!(state.login, Some((None, b"pass".to_vec())));
        state.note(&args("auth wrong"), &Reply::Error("WRONGPASS".into()));
        assert_eq!(state.login, Some((None, b"pass".to_vec())));
        state.note(&args("hello 3 auth bob secret"), &Reply::Map(vec![]));
        assert!(state.resp3);
        assert_eq!(state.login, Some((Some(b"bob".to_vec()), b"secret".to_vec())));
        state.note(&args("hello 2"), &Reply::Array(vec![]));
        assert!(!state.resp3);
        state.note(&args("reset"), &Reply::Status("RESET".into()));
        assert_eq!(state.db, 0);
        state.note(&[], &ok());
    }

    #[test]
    fn transactions() {
        let mut state = state();
        state.note(&args("multi"), &ok());
        state.note(&args("select 3"), &Reply::Status("QUEUED".into()));
        assert!(state.in_transaction && state.db == 0);
        state.note(&args("exec"), &Reply::Error("EXECABORT".into()));
        assert!(!state.in_transaction && state.db == 0);

        state.note(&args("multi"), &ok());
        for queued in ["get k", "select 3", "select 99"] {
            state.note(&args(queued), &Reply::Status("QUEUED".into()));
        }
        let refusal = Reply::Error("ERR DB index is out of range".into());
        state.note(&args("exec"), &Reply::Array(vec![ok(), ok(), refusal]));
        assert!(!state.in_transaction && state.db == 3);

        state.note(&args("multi"), &ok());
        state.disconnected();
        assert!(!state.in_transaction);
    }

    #[test]
    fn what_ends_with_a_connection() {
        let mut state = state();
        for end in ["unwatch", "discard", "exec", "reset"] {
            assert_eq!(state.bound_to_connection(), None, "before {end}");
            state.note(&args("watch k"), &ok());
            assert_eq!(state.bound_to_connection(), Some("the watched keys"));
            state.note(&args("multi"), &ok());
            assert_eq!(state.bound_to_connection(), Some("the transaction"));
            if end == "unwatch" {
                state.note(&args("discard"), &ok());
                state.note(&args("watch k"), &ok());
            }
            state.note(&args(end), &ok());
        }
        assert_eq!(state.bound_to_connection(), None);
    }

    #[test]
    fn muted_replies() {
        let mut state = state();
        assert!(state.will_answer(&args("get a")));
        assert!(!state.will_answer(&args("client reply skip")));
        assert!(!state.will_answer(&args("client reply skip")), "also if it is skipped itself");
        assert!(!state.will_answer(&args("get a")));
        assert!(state.will_answer(&args("get a")));
        assert!(!state.will_answer(&args("CLIENT REPLY OFF")));
        assert!(!state.will_answer(&args("client reply skip")));
        assert!(!state.will_answer(&args("get a")));
        assert!(state.will_answer(&args("client reply on")));
        assert!(!state.will_answer(&args("client reply off")));
        assert!(state.will_answer(&args("reset")) && state.will_answer(&args("get a")));
    }
}
