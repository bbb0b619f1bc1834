//! Points, lengths and searches as commands spell them.

use super::area::{Shape, centroid};
use super::point::{LATITUDE_MAX, LONGITUDE_MAX, Point};
use super::search::{Center, Destination, Details, Order, Search};
use crate::evaluate;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::commands::sorted_sets::parse_score;
use crate::ops::redis::response::{Response, syntax_error};
use bytes::Bytes;

/// The syntax of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Radius { may_store: bool },
    MemberRadius { may_store: bool },
    Search,
    SearchStore,
}

/// The options that have been parsed so far.
#[derive(Default)]
struct Options {
    center: Option<Center>,
    /// With the length of its unit in meters.
    shape: Option<(Shape, f64)>,
    order: Option<Order>,
    count: Option<usize>,
    takes_any: bool,
    details: Details,
    stores_distances: bool,
}

impl Form {
    /// The index of the key to search.
    pub fn source(self) -> usize {
        if self == Form::SearchStore { 2 } else { 1 }
    }

    fn first_option(self) -> usize {
        match self {
            Form::Radius { .. } => 6,
            Form::MemberRadius { .. } => 5,
            Form::Search | Form::SearchStore => self.source() + 1,
        }
    }

    /// The index of the key to write, for any arguments. The last STORE or STOREDIST counts.
    ///
    /// [`Form::parse`] takes the key from here too, so a command cannot write another key than the one whose rights were checked.
    pub fn destination(self, args: &[Bytes]) -> Option<usize> {
        match self {
            Form::Radius { may_store: true } | Form::MemberRadius { may_store: true } => {}
            Form::SearchStore => return Some(1),
            _ => return None,
        }

        let mut destination = None;
        let mut index = self.first_option();
        while index + 1 < args.len() {
            let is = |option: &str| args[index].eq_ignore_ascii_case(option.as_bytes());
            let names_key = is("STORE") || is("STOREDIST");
            if names_key {
                destination = Some(index + 1);
            }
            index += if names_key || is("COUNT") { 2 } else { 1 };
        }
        destination
    }

    pub fn parse(self, args: &[Bytes]) -> Result<Search, Response> {
        let mut options = Options::default();
        match self {
            Form::Radius { .. } => {
                options.center = Some(Center::Point(parse_point(&args[2], &args[3])?));
                options.shape = Some(parse_circle(&args[4], &args[5])?);
            }
            Form::MemberRadius { .. } => {
                options.center = Some(Center::Member(args[2].clone()));
                options.shape = Some(parse_circle(&args[3], &args[4])?);
            }
            Form::Search | Form::SearchStore => {}
        }

        let mut rest = &args[self.first_option()..];
        while let Some(option) = rest.split_off_first() {
            options.take(self, &option.to_ascii_uppercase(), &mut rest)?;
        }
        options.finish(self, args)
    }
}

impl Options {
    /// Takes the values of one option from the start of `rest`. An option may be repeated, but not mixed with its alternatives.
    fn take(&mut self, form: Form, option: &[u8], rest: &mut &[Bytes]) -> Result<(), Response> {
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let may_name_key = matches!(form, Form::Radius { may_store: true } | Form::MemberRadius { may_store: true });
        let shape = self.shape.as_ref().map(|(shape, _)| shape);
        let may_have_center = is_search && !matches!(shape, Some(Shape::Polygon(_)));
        match option {
            b"WITHDIST" => self.details.has_distance = true,
            b"WITHHASH" => self.details.has_score = true,
            b"WITHCOORD" => self.details.has_coordinates = true,
            b"ANY" => self.takes_any = true,
            b"ASC" => self.order = Some(Order::Nearest),
            b"DESC" => self.order = Some(Order::Farthest),
            b"COUNT" => {
                let [count] = values(rest)?;
                let count = parse_integer(count)?;
                if count <= 0 {
                    return Err(Response::invalid("COUNT must be > 0"));
                }
                self.count = Some(count.try_into().unwrap_or(usize::MAX));
            }
            b"STORE" | b"STOREDIST" if may_name_key => {
                let [_key] = values(rest)?;
                self.stores_distances = option == b"STOREDIST";
            }
            b"STOREDIST" if form == Form::SearchStore => self.stores_distances = true,
            b"FROMMEMBER" if may_have_center && matches!(self.center, None | Some(Center::Member(_))) => {
                let [member] = values(rest)?;
                self.center = Some(Center::Member(member.clone()));
            }
            b"FROMLONLAT" if may_have_center && matches!(self.center, None | Some(Center::Point(_))) => {
                let [longitude, latitude] = values(rest)?;
                self.center = Some(Center::Point(parse_point(longitude, latitude)?));
            }
            b"BYRADIUS" if is_search && matches!(shape, None | Some(Shape::Circle { .. })) => {
                let [radius, unit] = values(rest)?;
                self.shape = Some(parse_circle(radius, unit)?);
            }
            b"BYBOX" if is_search && matches!(shape, None | Some(Shape::Box { .. })) => {
                self.shape = Some(parse_box(values(rest)?)?);
            }
            b"BYPOLYGON" if self.center.is_none() && matches!(shape, None | Some(Shape::Polygon(_))) && rest.len() >= 2 => {
                self.shape = Some((Shape::Polygon(take_vertices(rest)?), 1.0));
            }
            _ => return Err(syntax_error()),
        }
        Ok(())
    }

    fn finish(self, form: Form, args: &[Bytes]) -> Result<Search, Response> {
        let Options { center, shape, order, count, takes_any, details, stores_distances } = self;
        let destination = form.destination(args).map(|index| Destination { key: args[index].clone(), stores_distances });
        if destination.is_some() && details != Details::default() {
            let subject = if form == Form::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(Response::invalid(format!("{subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")));
        }

        let missing =
            |options: &str| Response::invalid(format!("exactly one of {options} can be specified for {}", args[0].escape_ascii()));
        let center = match &shape {
            Some((Shape::Polygon(vertices), _)) => Center::Point(centroid(vertices)),
            _ => center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?,
        };
        let (shape, unit_meters) = shape.ok_or_else(|| missing("BYRADIUS, BYBOX and BYPOLYGON"))?;
        if takes_any && count.is_none() {
            return Err(Response::invalid("the ANY argument requires COUNT argument"));
        }

        let order = order.unwrap_or(if count.is_some() && !takes_any { Order::Nearest } else { Order::Unsorted });
        Ok(Search { center, shape, unit_meters, order, count: count.unwrap_or(usize::MAX), takes_any, details, destination })
    }
}

fn values<'a, const N: usize>(rest: &mut &'a [Bytes]) -> Result<&'a [Bytes; N], Response> {
    let (values, others) = rest.split_first_chunk().ok_or_else(syntax_error)?;
    *rest = others;
    Ok(values)
}

pub(super) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Response> {
    let longitude = parse_score(longitude)?.get();
    let latitude = parse_score(latitude)?.get();
    if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
        return Err(Response::invalid(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}")));
    }
    Ok(Point { longitude, latitude })
}

/// The length of a unit in meters.
pub(super) fn parse_unit(unit: &[u8]) -> Result<f64, Response> {
    match &unit.to_ascii_uppercase()[..] {
        b"M" => Ok(1.0),
        b"KM" => Ok(1_000.0),
        b"FT" => Ok(0.3048),
        b"MI" => Ok(1_609.34),
        _ => Err(Response::invalid("unsupported unit provided. please use M, KM, FT, MI")),
    }
}

fn parse_length(arg: &[u8], name: &str) -> Result<f64, Response> {
    Ok(parse_score(arg).map_err(|_| Response::invalid(format!("need numeric {name}")))?.get())
}

fn parse_circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), Response> {
    let radius = parse_length(radius, "radius")?;
    if radius < 0.0 {
        return Err(Response::invalid("radius cannot be negative"));
    }
    let unit_meters = parse_unit(unit)?;
    Ok((Shape::Circle { radius: radius * unit_meters }, unit_meters))
}

fn parse_box([width, height, unit]: &[Bytes; 3]) -> Result<(Shape, f64), Response> {
    let width = parse_length(width, "width")?;
    let height = parse_length(height, "height")?;
    if width < 0.0 || height < 0.0 {
        return Err(Response::invalid("height or width cannot be negative"));
    }
    let unit_meters = parse_unit(unit)?;
    Ok((Shape::Box { width: width * unit_meters, height: height * unit_meters }, unit_meters))
}

/// `count longitude latitude …`.
fn take_vertices(rest: &mut &[Bytes]) -> Result<Vec<Point>, Response> {
    let [count] = values(rest)?;
    let count = evaluate::parse_integer(count).ok_or_else(|| Response::invalid("invalid number of vertices"))?;
    if count < 3 || count > (rest.len() / 2) as i64 {
        return Err(Response::invalid("GEOSEARCH BYPOLYGON must have at least 3 vertices"));
    }
    (0..count).map(|_| values(rest).and_then(|[longitude, latitude]| parse_point(longitude, latitude))).collect()
}
