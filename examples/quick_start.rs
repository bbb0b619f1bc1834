//! Values, documents and a scan. Start a cluster with `henge up`, then run `cargo run --example quick_start -- 127.0.0.1:7401`.

use serde::{Deserialize, Serialize};
use std::error::Error;

#[derive(Debug, Serialize, Deserialize)]
struct User {
    name: String,
    city: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    run(&std::env::args().nth(1).ok_or("usage: quick_start HOST:PORT")?).await
}

pub(crate) async fn run(peers: &str) -> Result<(), Box<dyn Error>> {
    let db = henge::connect(peers).await?;

    db.put("example:greeting", "hello").await?;
    println!("{:?}", db.get("example:greeting").await?);

    db.put_json("example:ada", &User { name: "Ada".into(), city: "London".into() }).await?;
    db.patch("example:ada", "city", "Ockham").await?;
    let ada: Option<User> = db.get_json("example:ada").await?;
    println!("{ada:?}");

    let mut keys = db.scan("example:");
    while let Some(key) = keys.next().await? {
        println!("{}", key.escape_ascii());
    }
    Ok(())
}
