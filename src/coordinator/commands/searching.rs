//! The `FT.*` commands at a coordinator. Each runs as a task, for which the client's later requests wait.

mod queries;

use crate::cluster::metadata::Edit;
use crate::command::{self, Found, SearchCommand};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::{Planned, Stop};
use crate::coordinator::router::Router;
use crate::filesystem::deferred;
use crate::resp::{Args, ArgsBuf, Error, ErrorCode, Output, Reply, raw};
use crate::search::{self, Definition, Known, Schema, Wanted};
use crate::server::failure::NodeReply;
use crate::server::{Call, Client, Outcome, Server, sleep};
use crate::state::User;
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::Bytes;
use queries::Attempt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(20);
/// So many keys are touched or deleted by one request.
const KEYS_AT_ONCE: usize = 1000;
/// FT.DROPINDEX with DD looks for so many keys at a time.
const DELETED_PAGE: usize = 20_000;
const MOVING: Error =
    Error::new("TRYAGAIN not all slots are served just now: see `larder cluster status`");

impl Coordinator {
    #[cold]
    pub(super) fn search(
        &self,
        call: &mut Call<'_>,
        found: Found,
        command: SearchCommand,
        args: Args<'_>,
    ) -> Outcome {
        if call.session.db() != 0 && command != SearchCommand::List {
            return call.refuse(Error::new("ERR Cannot create or use an index on db != 0"));
        }
        call.session.client.note_command(found.id);
        let (request, began) = (args.to_owned(), Timestamp::now());
        let task = Task {
            router: self.router.clone(),
            caller: Caller::reserve(call, found.id, request.memory(), false).watched(),
            class: call.session.routing.link_class,
            user: call.session.user.clone(),
            client: call.session.client.clone(),
            found,
        };
        spawn_local(async move {
            let reply = task
                .run(command, request.args())
                .await
                .unwrap_or_else(|error| raw::encode_error(&error));
            let now = Timestamp::now();
            task.server().note_slow(now.ns_since(began), found.id, request.args(), &task.client);
            task.caller.answer(&reply, now);
        });
        Outcome::UnderWay
    }
}

/// Changes the indexes of the cluster, and waits until all members know.
async fn edit(server: &Server, edit: Edit) -> Result<(), Error> {
    if let Some(why) = deferred::reason() {
        return Err(Error::from(format!("MISCONF This server {why}. No index was changed")));
    }
    server
        .metadata
        .submit(edit)
        .await
        .map_err(|_| Error::CLUSTER_DOWN)?
        .map(drop)
        .map_err(Error::from)
}

/// Turns an error reply into an error. A request that has lost its connection counts as one to repeat.
fn checked(reply: NodeReply) -> Result<Bytes, Error> {
    let reply = reply.map_err(|_| Error::CLUSTER_DOWN)?;
    match reply.strip_prefix(b"-") {
        Some(text) => Err(Error::from_parts(&[text.trim_ascii_end()])),
        None => Ok(reply),
    }
}

/// Returns the pattern of a prefix of an index, if not all of its keys are allowed.
fn denied_keys(schema: &Schema, allows: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    // Only a pattern with `*` matches a key with such a random end.
    let end = fastrand::u128(..).to_le_bytes();
    let prefix = schema.prefixes.iter().find(|it| !allows(it) || !allows(&[it, &end[..]].concat()));
    prefix.map(|prefix| [prefix, &b"*"[..]].concat())
}

struct Task {
    router: Rc<Router>,
    caller: Caller,
    class: Class,
    user: Arc<User>,
    client: Arc<Client>,
    found: Found,
}

impl Task {
    fn server(&self) -> &Server {
        self.router.server()
    }

    async fn run(&self, command: SearchCommand, args: Args<'_>) -> Result<Bytes, Error> {
        // Without a grant, this member may have missed an index that another client has just created or dropped.
        self.persist(async || {
            self.server().metadata.is_granted().then_some(()).ok_or(Error::CLUSTER_DOWN)
        })
        .await?;
        let mut output = Output::default();
        let reply = &mut Reply::new(&mut output, self.caller.proto());
        match command {
            SearchCommand::List => {
                let names = self.server().search.names();
                reply.set(names.len());
                names.iter().for_each(|name| reply.bulk(name.as_bytes()));
            }
            SearchCommand::Create => self.create(args).await.map(|()| reply.ok())?,
            SearchCommand::Drop => self.drop_index(args).await.map(|()| reply.ok())?,
            SearchCommand::Info => {
                let index = self.find(args)?;
                let inquiry = self.inquiry(&index, args, search::TIMEOUT_DEFAULT);
                let answer = self.persist(async || inquiry.ask(Wanted::Info, 0).await).await?;
                search::write_info(args.at(1), &index.schema, &answer, reply);
            }
            SearchCommand::Query => return self.query(args).await,
        }
        Ok(output.take())
    }

    fn find(&self, args: Args<'_>) -> Result<Known, Error> {
        self.server().search.find(args.at(1)).ok_or_else(|| search::not_found(args.at(1)))
    }

    /// Keeps a user from creating or dropping an index of the keys of others.
    fn check_prefixes(&self, schema: &Schema) -> Result<(), Error> {
        let denied =
            denied_keys(schema, |key| self.user.permissions.allow_read(self.found.id, key));
        denied.map_or(Ok(()), |keys| Err(self.deny("read", &keys)))
    }

    fn deny(&self, verb: &str, keys: &[u8]) -> Error {
        self.server().log_refusal((&self.user.name, &self.client), ("key", keys), "toplevel");
        let keys = keys[..keys.len().min(128)].escape_ascii();
        Error::from(format!(
            "NOPERM this user may not {verb} all keys of the index: it needs ~{keys}"
        ))
    }

    async fn create(&self, args: Args<'_>) -> Result<(), Error> {
        let definition = Definition::new(args)?;
        let schema = Schema::parse(&definition.arguments)?;
        self.check_prefixes(&schema)?;
        edit(self.server(), Edit::CreateIndex(definition)).await
    }

    async fn drop_index(&self, args: Args<'_>) -> Result<(), Error> {
        // Earlier releases of redis-py send an empty argument instead of none.
        if args.len() > 3 || args.get(2).is_some_and(|it| !it.is_empty()) && !args.is(2, "DD") {
            return Err(Error::new("ERR Unknown argument: FT.DROPINDEX takes only DD"));
        }
        let index = self.find(args)?;
        self.check_prefixes(&index.schema)?;
        let mut has_deleted = false;
        let dropping = async {
            if args.is(2, "DD") {
                self.delete_keys(&index, args.at(1), &mut has_deleted).await?;
            }
            edit(self.server(), Edit::DropIndexes(vec![index.id])).await
        };
        dropping.await.map_err(|error| match has_deleted {
            false => error,
            true => Error::from(format!(
                "{}; keys of the index were deleted before that: repeat the request",
                error.text().trim_end_matches('.')
            )),
        })
    }

    async fn delete_keys(
        &self,
        index: &Known,
        name: &[u8],
        has_deleted: &mut bool,
    ) -> Result<(), Error> {
        let may_write = |key: &[u8]| self.user.permissions.allow_write(self.found.id, key);
        let denied = denied_keys(&index.schema, may_write);
        // A user who may delete only some keys must be refused before the first deletion, so all keys must be known.
        let wanted = if denied.is_some() { Wanted::Rows(None) } else { Wanted::RowsSoFar };
        let count = DELETED_PAGE.to_string();
        let request = ArgsBuf::build(&[
            b"FT.SEARCH",
            name,
            b"*",
            b"NOCONTENT",
            b"LIMIT",
            b"0",
            count.as_bytes(),
        ]);
        loop {
            let inquiry = self.inquiry(index, request.args(), search::TIMEOUT_DEFAULT);
            let answer = inquiry
                .repeat(async |grant| {
                    let answer = inquiry.ask(wanted.clone(), grant.claim.bytes).await?;
                    Ok(match answer.check_built() {
                        Err(error) if denied.is_some() || answer.bytes() == 0 => {
                            Attempt::Building(error)
                        }
                        _ => Attempt::Done(answer),
                    })
                })
                .await?;
            let (is_built, keys) = (answer.check_built().is_ok(), answer.into_keys());
            let is_last = is_built && keys.len() < DELETED_PAGE;
            let key = keys.iter().find(|key| !may_write(key));
            if let Some(keys) = key.or(denied.as_ref().filter(|_| !is_last)) {
                return Err(self.deny("delete", keys));
            }
            for keys in keys.chunks(KEYS_AT_ONCE) {
                self.persist(async || self.send("UNLINK", keys).await).await?;
                *has_deleted = true;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Sends a command to the nodes of some keys.
    async fn send(&self, name: &str, keys: &[Vec<u8>]) -> Result<(), Error> {
        let words: Vec<_> =
            [name.as_bytes()].into_iter().chain(keys.iter().map(Vec::as_slice)).collect();
        let request = ArgsBuf::build(&words);
        match self.router.plan(self.class, command::lookup(request.args())?, 0, request.args()) {
            Ok(Planned::Parts(parts, join)) => {
                checked(Ok(self.router.ask(&self.caller, self.class, parts, join).await)).map(drop)
            }
            Err(Stop::Fail(error)) => Err(error),
            _ => Err(MOVING),
        }
    }

    /// Repeats an attempt while slots move or a standby takes over, for as long as other requests wait then. Makes none
    /// once the client has gone, which may be writing the same keys again by another connection.
    async fn persist<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
        // Only the pauses count, since an attempt may be a long scan.
        let mut paused = Duration::ZERO;
        loop {
            if self.caller.is_gone() {
                return Err(search::ABANDONED);
            }
            match attempt().await {
                Err(error)
                    if matches!(error.kind(), ErrorCode::TryAgain | ErrorCode::ClusterDown) =>
                {
                    paused += PAUSE;
                    if paused > self.router.wait_max() || self.server().lacks_quorum() {
                        return Err(error);
                    }
                }
                result => return result,
            }
            sleep(PAUSE).await;
        }
    }
}
