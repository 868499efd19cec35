//! The `FT.*` commands at a coordinator. Each runs as a task, for which the client's later requests wait.
//!
//! A scan may take long, so it goes to each node on a lane instead of a shared link. It changes nothing, so the
//! coordinator simply asks all nodes again until their answers fit together.

use crate::cluster::metadata::Edit;
use crate::command::{self, Found, SearchCommand};
use crate::config::Setting;
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::{Planned, Stop};
use crate::coordinator::router::Router;
use crate::coordinator::router::lane::{self, Lane};
use crate::feature::Feature;
use crate::filesystem::deferred;
use crate::resp::{self, Args, ArgsBuf, Error, ErrorCode, Output, Proto, Reply, raw};
use crate::search::{
    self, Allowance, Answer, Definition, Known, Question, Request, Schema, Wanted,
};
use crate::server::failure::NodeReply;
use crate::server::{Call, Client, Outcome, Server, sleep};
use crate::state::User;
use crate::stats::Timestamp;
use crate::task::{spawn_blocking, spawn_local};
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(20);
/// More bytes than this are parsed or merged on another thread, so that the worker's other clients do not wait.
const INLINE_BYTES_MAX: usize = 32 << 10;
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
            caller: Caller::reserve(call, found.id, request.memory(), false),
            class: call.session.link_class,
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

/// Runs work whose time grows with `bytes`.
async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    spawn_blocking(work).await.unwrap_or(Err(Error::CLUSTER_DOWN))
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

    fn allowance(&self, timeout: Duration) -> Allowance {
        let config = &self.server().config;
        // A lane gives up on a larger reply, which would look like a failure of the node.
        let of_lane = Some(config.clients_limit()).filter(|&it| it > 0).unwrap_or(u64::MAX);
        let bytes = config.number_of(Setting::GatherMax).min(of_lane) as usize;
        Allowance { deadline: Instant::now() + timeout, bytes }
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
                let (index, allowance) =
                    (self.find(args)?, self.allowance(search::TIMEOUT_DEFAULT));
                let answer = self
                    .persist(async || self.ask(&index, &Wanted::Info, args, allowance).await)
                    .await?;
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
        self.check_prefixes(&Schema::parse(&definition.arguments)?)?;
        if !self.server().metadata.supports(Feature::Search) {
            return Err(Error::from(format!(
                "ERR indexes need feature level {}: when all members run this release, run `larder cluster upgrade`",
                Feature::Search.level()
            )));
        }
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
            let allowance = self.allowance(search::TIMEOUT_DEFAULT);
            let answer = self.gather(index, &wanted, request.args(), allowance).await?;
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

    async fn query(&self, args: Args<'_>) -> Result<Bytes, Error> {
        let index = self.find(args)?;
        let (schema, owned) = (index.schema.clone(), args.to_owned());
        let request =
            compute(args.payload_len(), move || Request::parse(owned.args(), &schema)).await?;
        let (allowance, proto) = (self.allowance(request.timeout), self.caller.proto());
        let mut corpus = None;
        if request.needs_corpus() && self.router.sole().is_none() {
            corpus = Some(self.gather(&index, &Wanted::Corpus, args, allowance).await?.corpus);
        }
        let answer = self.gather(&index, &Wanted::Rows(corpus), args, allowance).await?;
        let (reply, keys) = compute(answer.bytes() + args.payload_len(), move || {
            let mut output = Output::default();
            let keys = search::write_results(
                &request,
                answer,
                allowance,
                &mut Reply::new(&mut output, proto),
            )?;
            Ok((output.take(), keys))
        })
        .await?;
        // Only now is it known which candidates are hits. If a node misses that, the reply is still right.
        for keys in keys.chunks(KEYS_AT_ONCE) {
            self.send("TOUCH", keys).await.ok();
        }
        Ok(reply)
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
                return Err(Error::new("ERR the client has gone"));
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

    /// Returns the answer for all keys. While the index is being built, it waits.
    async fn gather(
        &self,
        index: &Known,
        wanted: &Wanted,
        args: Args<'_>,
        allowance: Allowance,
    ) -> Result<Answer, Error> {
        let mut timed_out = search::TIMED_OUT;
        loop {
            let asked = self.persist(async || self.ask(index, wanted, args, allowance).await).await;
            let answer = asked
                .map_err(|error| if error == search::TIMED_OUT { timed_out } else { error })?;
            let is_enough = matches!(wanted, Wanted::RowsSoFar) && answer.bytes() > 0;
            let (Err(building), false) = (answer.check_built(), is_enough) else {
                return Ok(answer);
            };
            timed_out = building;
            sleep(PAUSE).await;
        }
    }

    /// Asks all owners once, and merges their answers.
    async fn ask(
        &self,
        index: &Known,
        wanted: &Wanted,
        args: Args<'_>,
        allowance: Allowance,
    ) -> Result<Answer, Error> {
        allowance.check_time()?;
        if self.find(args)?.id != index.id {
            return Err(search::not_found(args.at(1)));
        }
        if self.router.routes().awaits_any_takeover() {
            return Err(Error::CLUSTER_DOWN);
        }
        let time_left = allowance.deadline.saturating_duration_since(Instant::now());
        let question = search::encode(&Question {
            index: index.id,
            wanted: wanted.clone(),
            user: self.user.limits.clone(),
            command: self.found.full_name.to_owned(),
            timeout_ms: time_left.as_millis() as u32 + 1,
            bytes_max: allowance.bytes,
        })?;
        let words: Vec<_> =
            [b"LARDER", &b"SEARCH"[..], &question].into_iter().chain(args.from(0)).collect();
        let mut request = BytesMut::new();
        resp::encode(&mut request, words.into_iter());
        let nodes = 0..self.router.routes().table().nodes().len();
        let lanes: Vec<_> = nodes.map(|node| Lane::new(node, &self.router, Proto::Resp2)).collect();
        let of_node =
            async |lane: &Lane| checked(lane::answer(lane.ask(Proto::Resp2, 0, &request, 1)).await);
        let replies = tokio::select! {
            // Even after an error: the scans of further attempts would otherwise pile up at the other nodes.
            replies = join_all(lanes.iter().map(of_node)) => replies.into_iter().collect::<Result<Vec<_>, _>>()?,
            () = sleep(time_left) => return Err(search::TIMED_OUT),
        };
        drop(lanes);
        compute(replies.iter().map(Bytes::len).sum(), move || {
            // A lane whose connection has ended replies with a null.
            let answers =
                replies.iter().map(|it| search::decode(raw::text(it).ok_or(Error::CLUSTER_DOWN)?));
            Answer::merge(answers.collect::<Result<_, _>>()?).ok_or(MOVING)
        })
        .await
    }
}
