//! Geographic positions as members of sorted sets. Searches are in `geo_search.rs`.

use super::zsets::Add;
use crate::collections::geohash::Point;
use crate::collections::{Zset, ZsetRef, double};
use crate::command::options::key;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use smallvec::SmallVec;

/// Parses a position.
pub(crate) fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Error> {
    let number = |text| double::parse(text).ok_or(Error::NOT_FLOAT);
    let (longitude, latitude) = (number(longitude)?, number(latitude)?);
    Point::new(longitude, latitude).ok_or_else(|| {
        let text = format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
        Error::from(text)
    })
}

/// Parses a unit of length. Returns its size in metres.
pub(crate) fn unit(name: &[u8]) -> Result<f64, Error> {
    const UNKNOWN: Error = Error::new("ERR unsupported unit provided. please use M, KM, FT, MI");
    match name.to_ascii_lowercase().as_slice() {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err(UNKNOWN),
    }
}

/// Replies with a distance with four decimals.
pub(crate) fn distance(reply: &mut Reply<'_>, distance: f64) {
    let parts = (distance * 1e4).round_ties_even() as i64;
    reply.bulk(format!("{}.{:04}", parts / 10_000, parts % 10_000).as_bytes());
}

/// Replies with longitude and latitude.
pub(crate) fn coordinates(reply: &mut Reply<'_>, point: Point) {
    reply.array(2);
    reply.coordinate(point.longitude);
    reply.coordinate(point.latitude);
}

/// Returns the position of a member.
pub(crate) fn point_of(zset: ZsetRef<'_>, member: &[u8]) -> Option<Point> {
    zset.score(member).map(Point::of_score)
}

pub(crate) fn geoadd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut add, mut start) = (Add::default(), 2);
    loop {
        match args {
            _ if args.is(start, "NX") => add.if_absent = true,
            _ if args.is(start, "XX") => add.if_present = true,
            _ if args.is(start, "CH") => add.changed = true,
            _ => break,
        }
        start += 1;
    }
    let count = args.len() - start;
    if count == 0 || !count.is_multiple_of(3) || (add.if_absent && add.if_present) {
        return Err(Error::SYNTAX);
    }
    let points = (start..args.len()).step_by(3).map(|at| point(args.at(at), args.at(at + 1)));
    let scores = points.map(|point| point.map(Point::score));
    let scores = scores.collect::<Result<SmallVec<f64, 8>, _>>()?;
    add.run(cx, key(args), args.from(start + 2).step_by(3).zip(scores), reply)
}

pub(crate) fn geopos(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match zset.and_then(|zset| point_of(zset, member)) {
            Some(point) => coordinates(reply, point),
            None => reply.null_array(),
        }
    }
    Ok(())
}

pub(crate) fn geohash(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match zset.and_then(|zset| point_of(zset, member)) {
            Some(point) => reply.bulk(&point.letters()),
            None => reply.null(),
        }
    }
    Ok(())
}

pub(crate) fn geodist(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 5 {
        return Err(Error::SYNTAX);
    }
    let unit = args.get(4).map_or(Ok(1.0), unit)?;
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    let point = |at| zset.and_then(|zset| point_of(zset, args.at(at)));
    match point(2).zip(point(3)) {
        Some((from, to)) => distance(reply, from.distance(to) / unit),
        None => reply.null(),
    }
    Ok(())
}
