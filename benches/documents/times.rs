//! Times each feature of documents with one client, through HTTP, the Rust client and the command. `benches/documents.sh` starts the
//! cluster for it. Prints a table of median latencies, or exits with 1 at the first failure.

mod command;
mod http;
mod rust_client;
mod shapes;

use shapes::{KEYS, Shape};
use std::time::{Duration, Instant};

const USAGE: &str = "usage: document_times HENGE PEER_ADDRESS HTTP_ADDRESS";
/// A cell is measured for this long, but has at least `RUNS_MIN` runs.
const CELL_TIME: Duration = Duration::from_millis(200);
const RUNS_MIN: usize = 5;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Feature {
    Get,
    GetField,
    /// All keys of the shape, with their values.
    Scan,
    /// The tenth of those that has one value in a field.
    Query,
    /// The change feed's listing of all keys.
    Feed,
    Put,
    Patch,
    /// A patch that tests a field, and returns the document.
    Update,
    Append,
    Increment,
    /// Two patches of one key.
    Transact,
    Delete,
}

const FEATURES: [Feature; 12] = {
    use Feature::*;
    [Get, GetField, Scan, Query, Feed, Put, Patch, Update, Append, Increment, Transact, Delete]
};

/// The subject of one run.
struct Target<'a> {
    prefix: &'a str,
    key: String,
    json: &'a str,
}

trait Interface {
    const NAME: &str;

    fn supports(&self, _feature: Feature) -> bool {
        true
    }

    /// Returns the number of documents that it has read, for the features that list them. Otherwise 0.
    async fn run(&mut self, feature: Feature, target: &Target<'_>) -> Result<usize>;
}

impl Feature {
    fn listed_documents(self) -> usize {
        match self {
            Feature::Scan | Feature::Feed => KEYS,
            Feature::Query => KEYS / shapes::GROUPS,
            _ => 0,
        }
    }
}

async fn median_time(db: &henge::Db, interface: &mut impl Interface, feature: Feature, shape: &Shape) -> Result<Duration> {
    let mut times = Vec::new();
    let end = Instant::now() + CELL_TIME;
    while times.len() < RUNS_MIN || Instant::now() < end {
        let number = times.len() % KEYS;
        let target = Target { prefix: &shape.prefix, key: shape.key(number), json: shape.json(number) };

        let started = Instant::now();
        let listed = interface.run(feature, &target).await.map_err(|error| format!("{feature:?} of {}: {error}", target.key))?;
        times.push(started.elapsed());

        if listed != feature.listed_documents() {
            return Err(format!("{feature:?} of {} gave {listed} documents", shape.prefix).into());
        }
        if feature == Feature::Delete {
            shape.put(db, number).await?;
        }
    }

    times.sort_unstable();
    Ok(times[times.len() / 2])
}

async fn print_rows<I: Interface>(db: &henge::Db, mut interface: I) -> Result<()> {
    let shapes = Shape::all(I::NAME);
    for shape in &shapes {
        for number in 0..KEYS {
            shape.put(db, number).await?;
        }
    }

    for feature in FEATURES {
        if interface.supports(feature) {
            let mut row = format!("| {} | {feature:?} |", I::NAME);
            for shape in &shapes {
                row += &format!(" {:.2} |", 1e3 * median_time(db, &mut interface, feature, shape).await?.as_secs_f64());
            }
            println!("{row}");
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [program, peer, http_address] = arguments.as_slice() else { return Err(USAGE.into()) };
    let db = henge::connect(peer).await?;

    let titles = Vec::from_iter(Shape::all("").into_iter().map(|shape| shape.title));
    println!("| Interface | Milliseconds | {} |\n{}|", titles.join(" | "), "|---".repeat(2 + titles.len()));
    print_rows(&db, http::Http::connect(http_address)?).await?;
    print_rows(&db, rust_client::RustClient(db.clone())).await?;
    print_rows(&db, command::Command { program, peer }).await
}
