//! Searches for positions within a circle or a rectangle.

use super::geo::{coordinates, distance, point, point_of, unit};
use super::zset_ranges::store;
use super::zsets::limits;
use crate::collections::geohash::{Point, Shape};
use crate::collections::zset::ScoreEnd;
use crate::collections::{Zset, ZsetRef, double};
use crate::command::options::int;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

/// The syntax of a search command.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// GEORADIUS: a position and a distance, then options.
    AroundPlace { stores: bool },
    /// GEORADIUSBYMEMBER: a member and a distance, then options.
    AroundMember { stores: bool },
    /// GEOSEARCH: only options.
    Search,
    /// GEOSEARCHSTORE: the destination key, then options.
    SearchAndStore,
}

/// How the centre is given.
#[derive(Clone, Copy, PartialEq)]
enum Start {
    Member,
    Point,
}

/// The parsed arguments of a search.
struct Query<'a> {
    start: Option<Start>,
    /// Also `None` if the key of the member does not exist.
    centre: Option<Point>,
    shape: Option<Shape>,
    /// The unit of distances, in metres.
    unit: f64,
    with_distance: bool,
    with_score: bool,
    with_coordinates: bool,
    /// Whether the farthest positions come first, if the result is sorted.
    farthest_first: Option<bool>,
    /// Maximum number of results.
    count: Option<usize>,
    /// Whether any matches will do, not only the nearest ones.
    any: bool,
    /// The destination key of the result.
    target: Option<&'a [u8]>,
    /// Whether distances are stored as scores.
    keeps_distance: bool,
}

/// A search result.
struct Found<'a> {
    member: &'a [u8],
    score: f64,
    point: Point,
    /// In metres.
    distance: f64,
}

impl<'a> Query<'a> {
    /// Parses a request. As in Redis, GEORADIUSBYMEMBER does not check member and radius if the key does not exist.
    fn parse(args: Args<'a>, form: Form, zset: Option<ZsetRef<'_>>) -> Result<Self, Error> {
        let mut query = Query {
            start: None,
            centre: None,
            shape: None,
            unit: 1.0,
            with_distance: false,
            with_score: false,
            with_coordinates: false,
            farthest_first: None,
            count: None,
            any: false,
            target: None,
            keeps_distance: false,
        };
        let mut at = match form {
            Form::AroundPlace { .. } => {
                query.start_at(Start::Point, args, 2, zset)?;
                query.parse_radius(args, 4)?;
                6
            }
            Form::AroundMember { .. } => {
                if zset.is_some() {
                    query.start_at(Start::Member, args, 2, zset)?;
                    query.parse_radius(args, 3)?;
                }
                5
            }
            Form::Search => 2,
            Form::SearchAndStore => {
                query.target = Some(args.at(1));
                3
            }
        };
        while at < args.len() {
            at += 1 + query.option(args, at, form, zset)?;
        }
        query.check(args, form)?;
        Ok(query)
    }

    /// Parses the option at `at`, and returns its number of arguments.
    fn option(
        &mut self,
        args: Args<'a>,
        at: usize,
        form: Form,
        zset: Option<ZsetRef<'_>>,
    ) -> Result<usize, Error> {
        let stores = matches!(
            form,
            Form::AroundPlace { stores: true } | Form::AroundMember { stores: true }
        );
        let searches = matches!(form, Form::Search | Form::SearchAndStore);
        let behind = args.len() - at - 1;
        match args.at(at).to_ascii_uppercase().as_slice() {
            b"WITHDIST" => self.with_distance = true,
            b"WITHHASH" => self.with_score = true,
            b"WITHCOORD" => self.with_coordinates = true,
            b"ANY" => self.any = true,
            b"ASC" => self.farthest_first = Some(false),
            b"DESC" => self.farthest_first = Some(true),
            b"COUNT" if behind >= 1 => {
                let count = usize::try_from(int(args.at(at + 1))?).ok().filter(|&count| count > 0);
                self.count = Some(count.ok_or(Error::new("ERR COUNT must be > 0"))?);
                return Ok(1);
            }
            option @ (b"STORE" | b"STOREDIST") if behind >= 1 && stores => {
                self.target = Some(args.at(at + 1));
                self.keeps_distance = option == b"STOREDIST";
                return Ok(1);
            }
            b"STOREDIST" if form == Form::SearchAndStore => self.keeps_distance = true,
            b"FROMMEMBER" if behind >= 1 && searches && self.start != Some(Start::Point) => {
                self.start_at(Start::Member, args, at + 1, zset)?;
                return Ok(1);
            }
            b"FROMLONLAT" if behind >= 2 && searches && self.start != Some(Start::Member) => {
                self.start_at(Start::Point, args, at + 1, zset)?;
                return Ok(2);
            }
            b"BYRADIUS"
                if behind >= 2 && searches && !matches!(self.shape, Some(Shape::Box { .. })) =>
            {
                self.parse_radius(args, at + 1)?;
                return Ok(2);
            }
            b"BYBOX"
                if behind >= 3 && searches && !matches!(self.shape, Some(Shape::Circle { .. })) =>
            {
                self.parse_box(args, at + 1)?;
                return Ok(3);
            }
            _ => return Err(Error::SYNTAX),
        }
        Ok(0)
    }

    /// Parses the centre at `at`.
    fn start_at(
        &mut self,
        start: Start,
        args: Args<'_>,
        at: usize,
        zset: Option<ZsetRef<'_>>,
    ) -> Result<(), Error> {
        const UNKNOWN: Error = Error::new("ERR could not decode requested zset member");
        self.start = Some(start);
        self.centre = match (start, zset) {
            (Start::Point, _) => Some(point(args.at(at), args.at(at + 1))?),
            (Start::Member, Some(zset)) => Some(point_of(zset, args.at(at)).ok_or(UNKNOWN)?),
            (Start::Member, None) => None,
        };
        Ok(())
    }

    /// Parses a radius and its unit at `at`.
    fn parse_radius(&mut self, args: Args<'_>, at: usize) -> Result<(), Error> {
        let radius = double::parse(args.at(at)).ok_or(Error::new("ERR need numeric radius"))?;
        if radius < 0.0 {
            return Err(Error::new("ERR radius cannot be negative"));
        }
        self.unit = unit(args.at(at + 1))?;
        self.shape = Some(Shape::Circle { radius: radius * self.unit });
        Ok(())
    }

    /// Parses width, height and their unit at `at`.
    fn parse_box(&mut self, args: Args<'_>, at: usize) -> Result<(), Error> {
        let number = |text, error| double::parse(text).ok_or(error);
        let width = number(args.at(at), Error::new("ERR need numeric width"))?;
        let height = number(args.at(at + 1), Error::new("ERR need numeric height"))?;
        if width < 0.0 || height < 0.0 {
            return Err(Error::new("ERR height or width cannot be negative"));
        }
        self.unit = unit(args.at(at + 2))?;
        self.shape = Some(Shape::Box { width: width * self.unit, height: height * self.unit });
        Ok(())
    }

    /// Checks that the options are compatible and complete.
    fn check(&self, args: Args<'_>, form: Form) -> Result<(), Error> {
        let shows = self.with_distance || self.with_score || self.with_coordinates;
        if self.target.is_some() && shows {
            return Err(Error::new(match form {
                Form::SearchAndStore => {
                    "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
                _ => {
                    "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
            }));
        }
        let missing = match form {
            Form::AroundPlace { .. } | Form::AroundMember { .. } => None,
            _ if self.start.is_none() => Some("FROMMEMBER or FROMLONLAT"),
            _ if self.shape.is_none() => Some("BYRADIUS and BYBOX"),
            _ => None,
        };
        if let Some(missing) = missing {
            let (start, end) = ("ERR exactly one of ", " can be specified for ");
            let parts = [start, missing, end].map(str::as_bytes);
            return Err(Error::from_parts(&[parts[0], parts[1], parts[2], args.at(0)]));
        }
        if self.any && self.count.is_none() {
            return Err(Error::new("ERR the ANY argument requires COUNT argument"));
        }
        Ok(())
    }

    /// Runs the search.
    fn find<'z>(&self, zset: ZsetRef<'z>) -> Vec<Found<'z>> {
        let Some((centre, shape)) = self.centre.zip(self.shape) else { return Vec::new() };
        let end = |score, is_excluded| ScoreEnd { score, is_excluded };
        let ranges = centre.ranges(shape).into_iter();
        let members =
            ranges.flat_map(|(min, max)| zset.iter(zset.by_score(end(min, false), end(max, true))));
        let found = members.filter_map(|(member, score)| {
            let point = Point::of_score(score);
            let distance = centre.distance_within(shape, point)?;
            Some(Found { member, score, point, distance })
        });
        let most = self.count.filter(|_| self.any).unwrap_or(usize::MAX);
        let mut found: Vec<_> = found.take(most).collect();
        // COUNT without ANY selects the nearest ones.
        let order = self.farthest_first.or((self.count.is_some() && !self.any).then_some(false));
        if let Some(farthest_first) = order {
            found.sort_by(|a, b| {
                let order = a.distance.total_cmp(&b.distance);
                if farthest_first { order.reverse() } else { order }
            });
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        found
    }

    fn reply(&self, found: &[Found<'_>], reply: &mut Reply<'_>) {
        let shown = [self.with_distance, self.with_score, self.with_coordinates];
        let shown = shown.into_iter().filter(|shown| *shown).count();
        reply.array(found.len());
        for found in found {
            if shown > 0 {
                reply.array(1 + shown);
            }
            reply.bulk(found.member);
            if self.with_distance {
                distance(reply, found.distance / self.unit);
            }
            if self.with_score {
                reply.int(found.score as i64);
            }
            if self.with_coordinates {
                coordinates(reply, found.point);
            }
        }
    }
}

fn search(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    form: Form,
) -> Result<(), Error> {
    let (limits, source) = (limits(cx), if form == Form::SearchAndStore { 2 } else { 1 });
    let zset = cx.keyspace.read::<Zset>(args.at(source))?;
    let query = Query::parse(args, form, zset)?;
    let found = zset.map_or_else(Vec::new, |zset| query.find(zset));
    let Some(target) = query.target else {
        query.reply(&found, reply);
        return Ok(());
    };
    let scored = found.into_iter().map(|Found { member, score, distance, .. }| {
        (member, if query.keeps_distance { distance / query.unit } else { score })
    });
    let kept = Zset::of(scored, limits);
    let event = if form == Form::SearchAndStore { "geosearchstore" } else { "georadiusstore" };
    store(cx, (target, event), kept, reply)
}

pub(crate) fn georadius(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::AroundPlace { stores: true })
}

pub(crate) fn georadius_ro(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::AroundPlace { stores: false })
}

pub(crate) fn georadiusbymember(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::AroundMember { stores: true })
}

pub(crate) fn georadiusbymember_ro(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::AroundMember { stores: false })
}

pub(crate) fn geosearch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::Search)
}

pub(crate) fn geosearchstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    search(cx, args, reply, Form::SearchAndStore)
}
