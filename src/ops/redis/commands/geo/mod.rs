//! The geo commands. A place is a member of a sorted set, whose score is the same 52-bit geohash as in Redis.

mod area;
mod arguments;
mod point;
mod search;
#[cfg(test)]
mod tests;

use crate::message::operation::{Operation, ScoreOptions};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::sorted_sets::SCORES;
use crate::ops::redis::response::{CommandResult, Response, bounded, syntax_error};
use crate::rdb::Contents;
use crate::vclock::sorted::{RankQuery, Span};
use area::Area;
use arguments::{Form, parse_point, parse_unit};
use bytes::Bytes;
use point::Point;
use search::{Center, coordinates_reply, distance_reply};

/// The most bytes of a member's name that an error repeats.
const QUOTED_BYTES_MAX: usize = 256;

/// `GEOADD key [NX | XX] [CH] longitude latitude member …`.
pub(crate) fn geoadd(args: &[Bytes]) -> Result<Operation, Response> {
    let mut options = ScoreOptions::default();
    let mut rest = &args[2..];
    while let [option, others @ ..] = rest {
        match &option.to_ascii_uppercase()[..] {
            b"NX" => options.only_new = true,
            b"XX" => options.only_existing = true,
            b"CH" => options.counts_changed = true,
            _ => break,
        }
        rest = others;
    }

    let (places @ [_, ..], []) = rest.as_chunks() else { return Err(syntax_error()) };
    if options.only_new && options.only_existing {
        return Err(syntax_error());
    }

    let mut members = Vec::with_capacity(places.len());
    for [longitude, latitude, name] in places {
        members.push((name.clone(), parse_point(longitude, latitude)?.score()));
    }
    if options == ScoreOptions::default() {
        return Ok(Operation::SetScores(members.into_iter().collect()));
    }
    Ok(Operation::SetScoresIf(options, members))
}

/// The position of each named member that exists.
async fn locate(db: &Database<impl RedisBackend>, key: &Bytes, names: &[Bytes]) -> Result<Vec<Option<Point>>, Response> {
    let scores = SCORES.named(db, key, names).await?;
    Ok(names.iter().map(|name| scores.get(name).copied().map(Point::of)).collect())
}

/// `GEODIST key member member [M | KM | FT | MI]`.
pub(crate) async fn geodist(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let unit_meters = match &args[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(syntax_error()),
    };
    let [Some(from), Some(to)] = locate(db, &args[1], &args[2..4]).await?[..] else { return Ok(Response::Null) };
    Ok(distance_reply(from.meters_to(to) / unit_meters))
}

/// `GEOHASH key [member …]`.
pub(crate) async fn geohash(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    describe_each(locate(db, &args[1], &args[2..]).await?, &Response::Null, |point| Response::Bulk(point.geohash().into()))
}

/// `GEOPOS key [member …]`.
pub(crate) async fn geopos(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    describe_each(locate(db, &args[1], &args[2..]).await?, &Response::NullArray, coordinates_reply)
}

fn describe_each(points: Vec<Option<Point>>, missing: &Response, describe: fn(Point) -> Response) -> CommandResult {
    bounded(Response::Array(points.into_iter().map(|point| point.map_or_else(|| missing.clone(), describe)).collect()))
}

/// Fails if the key has another type.
async fn has_places(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<bool, Response> {
    Ok(db.read_ranks(key, RankQuery { limit: 0, ..RankQuery::of(Span::ALL) }).await?.count > 0)
}

fn no_such_member(name: &[u8]) -> Response {
    Response::invalid(format!("member {} does not exist", String::from_utf8_lossy(&name[..name.len().min(QUOTED_BYTES_MAX)])))
}

async fn run_search(db: &Database<impl RedisBackend>, args: &[Bytes], form: Form) -> CommandResult {
    let key = &args[form.source()];
    let search = match form.parse(args) {
        Ok(search) => search,
        // Redis reports a wrong type before wrong arguments.
        Err(error) => return has_places(db, key).await.and(Err(error)),
    };

    let center = match &search.center {
        Center::Point(point) => Some(*point),
        Center::Member(name) => {
            let point = locate(db, key, std::slice::from_ref(name)).await?[0];
            if point.is_none() && has_places(db, key).await? {
                return Err(no_such_member(name));
            }
            point
        }
    };

    let mut matches = Vec::new();
    if let Some(center) = center {
        let area = Area { center, shape: &search.shape };
        matches =
            db.scan_scores(key, &area.cover(), &|total, places, scratch| search.select(&area, total, places, scratch)).await?;
    }

    let Some(destination) = &search.destination else { return Ok(search.details.reply(matches)) };
    let count = Response::count(matches.len());
    db.store(&destination.key, Contents::SortedSet(destination.members(matches))).await.map(|()| count)
}

/// The index of the key that GEORADIUS writes, if it writes one.
pub(crate) fn radius_destination(args: &[Bytes]) -> Option<usize> {
    Form::Radius { may_store: true }.destination(args)
}

/// The index of the key that GEORADIUSBYMEMBER writes, if it writes one.
pub(crate) fn member_radius_destination(args: &[Bytes]) -> Option<usize> {
    Form::MemberRadius { may_store: true }.destination(args)
}

/// `GEORADIUS key longitude latitude radius unit [option …] [STORE key | STOREDIST key]`, with the options of [`geosearch`].
pub(crate) async fn georadius(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::Radius { may_store: true }).await
}

/// `GEORADIUS_RO key longitude latitude radius unit [option …]`.
pub(crate) async fn georadius_ro(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::Radius { may_store: false }).await
}

/// `GEORADIUSBYMEMBER key member radius unit [option …] [STORE key | STOREDIST key]`.
pub(crate) async fn georadiusbymember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::MemberRadius { may_store: true }).await
}

/// `GEORADIUSBYMEMBER_RO key member radius unit [option …]`.
pub(crate) async fn georadiusbymember_ro(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::MemberRadius { may_store: false }).await
}

/// `GEOSEARCH key area [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]`.
///
/// The area is `BYPOLYGON count longitude latitude …`, or else `FROMMEMBER member` or `FROMLONLAT longitude latitude` with
/// `BYRADIUS radius unit` or `BYBOX width height unit`.
pub(crate) async fn geosearch(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::Search).await
}

/// `GEOSEARCHSTORE destination key area [ASC | DESC] [COUNT count [ANY]] [STOREDIST]`.
pub(crate) async fn geosearchstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run_search(db, args, Form::SearchStore).await
}
