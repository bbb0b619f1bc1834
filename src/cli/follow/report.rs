//! Tells the members how far a follower has got, for `henge status` and the metrics.

use super::{Follower, ROUND_INTERVAL};
use crate::cli::{Exit, GlobalArgs, output};
use crate::client::{Admin, Client, ClientError};
use crate::membership::{AdminReply, AdminRequest};
use futures_util::future::join_all;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A frozen member delays the next report to the others by this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A member that has just joined or started learns of a stuck follower within this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The first protocol whose peers know of followers.
const PROTOCOL_MIN: u16 = 10;

/// The result of a report to one member.
enum Delivery {
    Recorded,
    Unreachable,
    Refused(String),
}

/// Reports each new time. A follower that is stuck sends the same one, so its lag grows as if it had stopped.
pub(super) async fn keep_reporting(follower: &Follower) -> ! {
    let mut connections = BTreeMap::<String, Option<Admin>>::new();
    let mut has_complained = false;
    let (mut reported_ms, mut reported_at) = (0, Instant::now());
    loop {
        sleep(ROUND_INTERVAL / 10).await;
        if reported_ms == follower.reported_ms() && reported_at.elapsed() < REPEAT_INTERVAL {
            continue;
        }
        (reported_ms, reported_at) = (follower.reported_ms(), Instant::now());

        let client = follower.source.client();
        let members = addresses(&client);
        connections.retain(|address, _| members.contains(address));
        members.into_iter().for_each(|address| _ = connections.entry(address).or_default());

        let request = AdminRequest::Follower(follower.name.clone(), Some(reported_ms));
        let deliveries = connections.iter_mut().map(|(address, admin)| tell(&client, address, admin, request.clone()));
        for delivery in join_all(deliveries).await {
            if let Delivery::Refused(reason) = delivery
                && !std::mem::replace(&mut has_complained, true)
            {
                follower.note(format!("`henge status` and the alerts will not show if this command stops: {reason}"));
            }
        }
    }
}

/// Reports once. Returns the addresses of the members that it has not reached.
pub(super) async fn tell_members(client: &Client, name: &str, as_of_ms: Option<u64>) -> Result<Vec<String>, Exit> {
    let addresses = addresses(client);
    let request = AdminRequest::Follower(name.to_string(), as_of_ms);
    let deliveries = join_all(addresses.iter().map(async |address| tell(client, address, &mut None, request.clone()).await)).await;

    let mut unreachable = Vec::new();
    for (address, delivery) in addresses.into_iter().zip(deliveries) {
        match delivery {
            Delivery::Recorded => {}
            Delivery::Unreachable => unreachable.push(address),
            Delivery::Refused(reason) => return Err(Exit::new(Exit::REFUSED, reason)),
        }
    }
    Ok(unreachable)
}

/// `henge cluster forget-follower`
pub(in crate::cli) async fn forget(name: &str, global: &GlobalArgs) -> Result<(), Exit> {
    let client = global.connect().await?;
    client.ring_table().await?;
    let known = join_all(addresses(&client).iter().map(|address| lags_at(&client, address))).await;
    if !known.iter().any(|lags| lags.contains_key(name)) {
        return Err(Exit::new(Exit::NOT_FOUND, format!("no member knows a follower {name:?}; `henge status` lists them")));
    }

    match &tell_members(&client, name, None).await?[..] {
        [] if global.json => output::print_line(json!({ "event": "forgotten", "follower": name })),
        [] => output::print_line(format!("{name:?} is forgotten, unless it still runs.")),
        down => Err(Exit::new(Exit::UNAVAILABLE, format!("cannot reach {}; repeat this when all members are up", down.join(", ")))),
    }
}

/// The milliseconds by which each follower is behind, according to one member. Empty if that is down.
pub(in crate::cli) async fn lags_at(client: &Client, address: &str) -> BTreeMap<String, u64> {
    if let Ok(admin) = Admin::connect_with(address, client.connector()).await
        && admin.protocol() >= PROTOCOL_MIN
        && let Ok(AdminReply::Followers(lags_ms)) = admin.request(AdminRequest::Followers).await
    {
        return lags_ms;
    }
    BTreeMap::new()
}

fn addresses(client: &Client) -> Vec<String> {
    client.known_ring().iter().flat_map(|ring| &ring.members).map(|member| member.address.clone()).collect()
}

/// `kept` has the connection between calls.
async fn tell(client: &Client, address: &str, kept: &mut Option<Admin>, request: AdminRequest) -> Delivery {
    let exchange = async {
        let admin = match kept.take() {
            Some(admin) => admin,
            None => Admin::connect_with(address, client.connector()).await?,
        };
        let reply = admin.request(request).await?;
        *kept = Some(admin);
        Ok(reply)
    };
    match timeout(REPORT_TIMEOUT, exchange).await {
        Ok(Ok(AdminReply::Recorded)) => Delivery::Recorded,
        Ok(Ok(AdminReply::Refused(reason))) => Delivery::Refused(reason),
        Ok(Err(refusal @ ClientError::Refused { .. })) => Delivery::Refused(refusal.to_string()),
        _ => Delivery::Unreachable,
    }
}
