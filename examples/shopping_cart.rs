//! Dynamo's shopping cart: two devices edit one cart concurrently, and no added item is lost.
//!
//! Start a cluster with `henge up`, then run `cargo run --example shopping_cart -- 127.0.0.1:7401`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::error::Error;

const KEY: &str = "example:cart";

#[derive(Debug, Default, Serialize, Deserialize)]
struct Cart {
    items: BTreeSet<String>,
}

impl Cart {
    /// A union keeps every addition. As in Dynamo, a concurrently removed item can reappear.
    fn merge(siblings: Vec<Cart>) -> Cart {
        Cart { items: siblings.into_iter().flat_map(|cart| cart.items).collect() }
    }

    fn with(mut self, item: &str) -> Cart {
        self.items.insert(item.into());
        self
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    run(&std::env::args().nth(1).ok_or("usage: shopping_cart HOST:PORT")?).await
}

pub(crate) async fn run(peers: &str) -> Result<(), Box<dyn Error>> {
    let db = henge::connect(peers).await?;
    db.put_json(KEY, &Cart::default().with("bread")).await?;

    // Both devices read before either writes, so neither write supersedes the other.
    let phone = db.get_json(KEY).siblings().await?;
    let laptop = db.get_json(KEY).siblings().await?;
    db.put_json(KEY, &Cart::merge(phone.values).with("milk")).context(&phone.context).await?;
    db.put_json(KEY, &Cart::merge(laptop.values).with("eggs")).context(&laptop.context).await?;
    println!("siblings: {:?}", db.get_json::<Cart>(KEY).siblings().await?.values);

    // `update_json` does the same read, merge and write in one call.
    let cart = db.update_json(KEY, |siblings| Cart::merge(siblings).with("tea")).await?;
    println!("resolved: {cart:?}");
    Ok(())
}
