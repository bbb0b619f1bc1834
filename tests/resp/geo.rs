//! The geo commands at both ports, compared with Valkey 9.

use super::serial::{connect, start};
use super::valkey::Valkey;
use crate::harness::{Cluster, Frontend, assert_contains, machine};
use crate::resp_client::Redis;
use henge::unstable::limits::MEMORY_BYTES_MIN;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const LATITUDE_MAX: f64 = 85.051_128_78;

/// `$p` holds places, `$d` is a destination, `$s` is a string, and `$x` does not exist.
#[rustfmt::skip]
const CASES: &[&str] = &[
    "DEL $p $d; SET $s text; GEOADD $p 13.361389 38.115556 a 15.087269 37.502669 b 12.758489 38.788135 c 17.24151 38.788135 d",
    "GEOADD $p NX 1 1 a 2 2 e; GEOADD $p XX CH 3 3 e 4 4 f; GEOADD $p ch 3 3 e 5 5 g 6 6 g; GEOADD $p 7 7 h 8 8 h",
    "GEOADD $p NX XX 1 1 a; GEOADD $p NX NX NX; GEOADD $p GT 1 1 a; GEOADD $p 1 1 a 2; GEOADD $p 1 1 i x 1 j; GEOADD $p nan 1 i",
    "GEOADD $p 180.1 0 i; GEOADD $p 0 -85.06 i; GEOADD $p inf 0 i; GEOADD $s 1 1 a; ZRANGE $p 0 -1 WITHSCORES",
    "GEODIST $p a b; GEODIST $p a b KM; GEODIST $p a b ft; GEODIST $p a b mi; GEODIST $p a a; GEODIST $p a z; GEODIST $x a b",
    "GEODIST $p a b yd; GEODIST $p a b m m; GEODIST $s a b; GEOHASH $p a z b; GEOHASH $p; GEOHASH $x a; GEOHASH $s; GEOPOS $s a",
    "GEOPOS $p; GEOPOS $x a; GEOPOS $p a z b; GEORADIUS $p 15 37 200 km WITHCOORD WITHHASH WITHDIST",
    "GEORADIUS $p 15 37 400 km; GEORADIUS_RO $p 15 37 400 km COUNT 2 ANY; GEORADIUS $p 15 37 400 km COUNT 3 ANY DESC",
    "GEORADIUS $p 15 37 inf m ASC; GEORADIUSBYMEMBER $p a 0 m; GEORADIUSBYMEMBER_RO $p a 400 km COUNT 2 WITHDIST",
    "GEORADIUS $p 15 37 -1 m; GEORADIUS $p 15 37 x m; GEORADIUS $p 15 97 1 m; GEORADIUS $p 15 37 1 x; GEORADIUS $s 15 37 x m",
    "GEORADIUS $p 15 37 1 m ANY; GEORADIUS $p 15 37 1 m COUNT 0; GEORADIUS $p 15 37 1 m COUNT x; GEORADIUS $p 15 37 1 m COUNT",
    "GEORADIUS $p 15 37 1 m STORE; GEORADIUS_RO $p 15 37 1 m STORE $d; GEORADIUS $p 15 37 1 m STORE $d WITHDIST",
    "GEORADIUS $p 15 37 1 m BYRADIUS 1 m; GEORADIUSBYMEMBER $p z 1 m; GEORADIUSBYMEMBER $x z 1 m; GEORADIUS $x 1 1 1 m",
    "GEORADIUS $p 15 37 200 km STOREDIST $x STORE $d; EXISTS $x; ZRANGE $d 0 -1 WITHSCORES; PEXPIRE $d 999999",
    "GEORADIUSBYMEMBER $p a 400 km STOREDIST $d COUNT 3; ZRANGE $d 0 -1 WITHSCORES; TTL $d; GEORADIUS $p 99 9 1 m STORE $d",
    "TYPE $d; SET $d text; GEOSEARCHSTORE $d $p FROMMEMBER a BYBOX 400 400 km",
    "GEOSEARCHSTORE $d $d FROMMEMBER a BYRADIUS 1 m; ZRANGE $d 0 -1",
    "GEOSEARCHSTORE $d $s FROMMEMBER a BYRADIUS 1 m; GEOSEARCHSTORE $d $x FROMMEMBER a BYRADIUS 1 m; EXISTS $d",
    "GEOSEARCHSTORE $d $p FROMMEMBER a BYRADIUS 1 m WITHHASH; GEOSEARCH $p FROMMEMBER a BYRADIUS 1 m STOREDIST",
    "GEOSEARCH $p FROMMEMBER a FROMLONLAT 1 1 BYRADIUS 1 m; GEOSEARCH $p FROMMEMBER a BYRADIUS 1 m BYBOX 1 1 m",
    "GEOSEARCH $p BYRADIUS 1 m ASC ASC; geosearch $p FROMMEMBER a ASC ASC ASC; GEOSEARCH $p FROMMEMBER z BYRADIUS 1 m",
    "GEOSEARCH $p FROMMEMBER a BYBOX x 1 m; GEOSEARCH $p FROMMEMBER a BYBOX 1 x m; GEOSEARCH $p FROMMEMBER a BYBOX 1 -1 m",
    "GEOSEARCH $p BYPOLYGON 2 0 0 9 0 ASC; GEOSEARCH $p BYPOLYGON 4 0 0 9 0 0 9; GEOSEARCH $p BYPOLYGON x 0 0 9 0 0 9",
    "GEOSEARCH $p BYPOLYGON 3 0 0 9 0 0 99; GEOSEARCH $p BYPOLYGON 3 0 0 9 0 0 9 FROMMEMBER a",
    "GEOSEARCH $p FROMMEMBER a BYPOLYGON 3 0 0 9 0 0 9; GEOSEARCH $p ASC ASC ASC BYPOLYGON 3",
    "GEOSEARCHSTORE $d $p BYPOLYGON 3 0 0 19 0 0 19 STOREDIST; ZRANGE $d 0 -1",
    "MULTI; GEOADD $p 13.4 38.1 i; GEOSEARCH $p FROMMEMBER i BYRADIUS 99 km ASC; EXEC",
    "GEOADD $d 180 85.05112878 ne -180 -85.05112878 sw; ZADD $d 1.5 odd; ZMSCORE $d ne sw; GEOPOS $d ne sw odd; GEOHASH $d ne sw",
];

/// Cities, the origin, the antimeridian, and both limits of latitude, each with the degrees around it that have places.
const REGIONS: [(f64, f64, f64); 6] =
    [(-73.98, 40.75, 0.01), (151.2, -33.9, 2.0), (0.0, 0.0, 20.0), (180.0, 60.0, 1.0), (20.0, 84.9, 0.3), (-180.0, -84.9, 0.3)];

struct Pair {
    valkey: Redis,
    henge: Redis,
    mismatches: Vec<String>,
}

impl Pair {
    async fn compare(&mut self, command: &str) {
        let command = command.replace('$', "{geo}");
        let (valkey, henge) = tokio::join!(self.valkey.call(&command), self.henge.call(&command));
        if !agree(&valkey, &henge) {
            self.mismatches.push(format!("{command:.300}\n  Valkey {valkey:.600}\n  henge  {henge:.600}"));
        }
    }

    async fn compare_random_searches(&mut self, rng: &mut ChaCha8Rng, region: (f64, f64, f64)) {
        let places = String::from_iter((0..150).map(|name| format!(" {} {name}", random_point(rng, region))));
        for command in ["DEL $p", &format!("GEOADD $p{places}"), "ZRANGE $p 0 -1 WITHSCORES", "GEOHASH $p 1 2 3", "GEODIST $p 1 2"]
        {
            self.compare(command).await;
        }

        for round in 0..30 {
            let mut length = || rng.random_range(0.0..region.2 * 111.0);
            let shape = match round % 2 {
                0 => format!("BYRADIUS {} {}", length(), ["km", "mi"][round / 2 % 2]),
                _ => format!("BYBOX {} {} km", length(), length()),
            };
            let area = match round % 3 {
                0 => format!("FROMMEMBER {round} {shape}"),
                1 => format!("FROMLONLAT {} {shape}", random_point(rng, region)),
                _ => format!("BYPOLYGON 5 {}", [(); 5].map(|()| random_vertex(rng, region)).join(" ")),
            };
            let order = ["ASC", "DESC", "COUNT 5", "DESC COUNT 3"][rng.random_range(0..4)];
            self.compare(&format!("GEOSEARCH $p {area} {order} WITHDIST WITHHASH WITHCOORD")).await;
            if round % 10 == 0 {
                self.compare(&format!("GEOSEARCHSTORE $d $p {area} {order}")).await;
                self.compare("ZRANGE $d 0 -1 WITHSCORES").await;
            }
        }
    }
}

/// Valkey prints a coordinate with 17 decimal places, and henge with the fewest digits that give the same double.
fn agree(valkey: &str, henge: &str) -> bool {
    let are_same = |(theirs, ours): (&str, &str)| {
        let is_coordinate = theirs.split_once('.').is_some_and(|(_, decimals)| decimals.len() > 4);
        let rounded = |word: &str| word.parse::<f64>().ok().map(|number| format!("{number:.17}"));
        theirs == ours || (is_coordinate && rounded(theirs).is_some() && rounded(theirs) == rounded(ours))
    };
    let separators = [' ', '[', ']'];
    valkey.matches(separators).eq(henge.matches(separators)) && valkey.split(separators).zip(henge.split(separators)).all(are_same)
}

fn random_point(rng: &mut ChaCha8Rng, (longitude, latitude, degrees): (f64, f64, f64)) -> String {
    let longitude = (longitude + rng.random_range(-degrees..degrees) + 180.0).rem_euclid(360.0) - 180.0;
    let latitude = rng.random_range((latitude - degrees).max(-LATITUDE_MAX)..(latitude + degrees).min(LATITUDE_MAX));
    format!("{longitude} {latitude}")
}

/// Valkey misses places in a polygon that has vertices on both sides of the antimeridian.
fn random_vertex(rng: &mut ChaCha8Rng, region: (f64, f64, f64)) -> String {
    let point = random_point(rng, region);
    if region.0.abs() == 180.0 { point.trim_start_matches('-').to_owned() } else { point }
}

#[tokio::test]
async fn the_geo_commands_behave_as_in_valkey() {
    let ports = [Frontend::Resp, Frontend::Serial];
    let cluster = Cluster::new("resp-geo", 3).serving(&ports).flags(&["--sync", "never"]).form().await;
    let Some(valkey) = Valkey::start(&cluster).await else { return };

    for port in ports {
        let henge = Redis::connect(cluster.peers[0].address_of(port)).await;
        let mut pair = Pair { valkey: valkey.connect().await, henge, mismatches: Vec::new() };
        pair.valkey.call("FLUSHALL").await;
        for command in CASES.iter().flat_map(|case| case.split("; ")) {
            pair.compare(command).await;
        }

        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for region in REGIONS {
            pair.compare_random_searches(&mut rng, region).await;
        }

        for client in [&mut pair.valkey, &mut pair.henge] {
            client.resp3 = true;
            client.call("HELLO 3").await;
        }
        for command in ["GEOPOS $p 1 z", "GEOHASH $p 1 z", "GEODIST $p 1 2", "GEORADIUSBYMEMBER $p 1 1 m WITHDIST WITHHASH"] {
            pair.compare(command).await;
        }
        assert!(pair.mismatches.is_empty(), "{}", pair.mismatches.join("\n"));

        // Valkey misses most places that are exactly on the eastern or northern limit.
        pair.henge.call("GEOADD limits 180 85.05112878 corner 180 85.05 east 179.99 85.05112878 north").await;
        assert_eq!(pair.henge.call("GEORADIUS limits -179.99 85.05 1 km ASC").await, "[east corner north]");
    }
}

#[tokio::test]
async fn a_search_whose_details_would_exceed_the_memory_is_refused() {
    machine::reserve_a_core();
    let cluster = start("geo-memory", 1, &["--sync", "never", "--memory", "128MiB"]).await;
    let mut redis = connect(&cluster, 0).await;
    for batch in 0..10 {
        let places = String::from_iter((0..20_000).map(|number| format!(" {batch} 0 {batch}:{number}")));
        assert_eq!(redis.call(&format!("GEOADD places{places}")).await, ":20000");
    }

    // This leaves clearly less free memory than the limit on a response, which has another error.
    for number in 0..16 {
        assert_eq!(redis.call(&format!("SETRANGE ballast{number} 999999 x")).await, ":1000000");
    }

    let search = "GEOSEARCH places FROMLONLAT 0 0 BYRADIUS 9000 km WITHCOORD WITHDIST WITHHASH";
    let reply = redis.call(search).await;
    assert!(reply.starts_with("-OOM the request needs more"), "{reply:.100}");
    assert_contains(&redis.call(&format!("{search} COUNT 1")).await, &["[[0:"]);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}
