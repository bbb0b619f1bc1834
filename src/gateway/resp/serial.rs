//! The thread of the serial databases. Their commands and scripts run there one at a time, and delay no other frontend.

use super::script_pool::{STACK_BYTES, ThreadClock};
use crate::base::btree::reclaim::Reclaimer;
use crate::limits::RESP_THREAD_REQUESTS_MIN;
use crate::message::DatabaseId;
use crate::message::channel::{ChannelCall, Topic};
use crate::ops::redis::{self, Policy, Quorums, RedisBackend, SerialDatabases, notice_channel};
use crate::server::{Ability, LocalClient, Obstacle};
use futures_util::future::{join, join_all};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};

const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);
const LOAD_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The peer becomes ready after this many failed loads, since one database without a majority must not lock clients out of all.
const LOAD_ATTEMPTS_MAX: usize = 10;

/// Serves the databases until `connections` has completed, and then stops them.
pub(super) async fn serve(
    databases: Arc<SerialDatabases>,
    client: LocalClient,
    global: Arc<redis::Global>,
    policy: Policy,
    connections: impl Future<Output = ()>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let (mut running, ended) = oneshot::channel::<Infallible>();
    let served = databases.clone();
    let backend = client.clone().limited_to(RESP_THREAD_REQUESTS_MIN);

    std::thread::Builder::new().name("henge-serial".into()).stack_size(STACK_BYTES).spawn(move || {
        let engine = Rc::new(redis::Engine::for_thread(policy, global));
        LocalSet::new().block_on(&runtime, async {
            tokio::select! {
                () = run_sequencers(&served, &backend, &engine) => {}
                never = receive_notices(&served, &backend) => match never {},
                never = load(&served, &backend) => match never {},
                never = free_large_values() => match never {},
                () = running.closed() => {}
            }
        });
    })?;

    // A stopping peer takes calls for as long as a frontend has connections. The last pops must still be confirmed after those.
    let stopping = async {
        client.stopping().await;
        databases.on_peer_stopping();
        client.track_connection()
    };
    let (_guard, ()) = tokio::select! {
        ended = join(stopping, connections) => ended,
        never = databases.send_reports(&client) => match never {},
    };
    databases.stop();
    _ = ended.await;
    Ok(())
}

async fn run_sequencers(databases: &Arc<SerialDatabases>, client: &LocalClient, engine: &Rc<redis::Engine>) {
    let tasks = DatabaseId::all().map(|database| {
        let databases = databases.clone();
        let client = client.clone();
        let engine = engine.clone();
        spawn_local(async move { databases.serve_with_clock(database, client, engine, Rc::new(ThreadClock::new(None))).await })
    });
    join_all(tasks).await;
}

/// Frees deleted keys and flushed databases between the steps of the sequencers.
async fn free_large_values() -> Infallible {
    let reclaimer = Reclaimer::for_this_thread();
    loop {
        poll_fn(|context| reclaimer.poll_step(context)).await;
        tokio::task::yield_now().await;
    }
}

/// Loads the databases as soon as the peer reaches its cluster, so that no client waits for that.
async fn load(databases: &SerialDatabases, client: &LocalClient) -> Infallible {
    let condition = &databases.usage.condition;
    let mut attempts = 0;
    while attempts < LOAD_ATTEMPTS_MAX {
        // The journals are sharded keys.
        match client.can(Ability::ServeSharded(Quorums::default())).await {
            Ok(()) if databases.catch_up(client, || condition.set_loading(true)).await => break,
            Ok(()) => attempts += 1,
            // A new cluster has nothing to load, and is ready as soon as it is formed.
            Err(Obstacle::NoCluster) => condition.set_loading(false),
            Err(_) => {}
        }
        tokio::time::sleep(LOAD_RETRY_DELAY).await;
    }

    condition.set_loading(false);
    std::future::pending().await
}

async fn receive_notices(databases: &SerialDatabases, client: &LocalClient) -> Infallible {
    while !client.is_in_cluster() {
        tokio::time::sleep(RESUBSCRIBE_DELAY).await;
    }

    loop {
        // A subscription ends when it misses a message. The next notice then shows that a copy is behind.
        let subscriber = client.new_subscriber();
        let subscribe = ChannelCall::Subscribe(subscriber.id(), vec![Topic::Channel(notice_channel())]);
        if client.submit_channel_call(subscribe).await.is_ok() {
            while poll_fn(|context| subscriber.poll(true, context)).await.is_ok() {
                subscriber.take(usize::MAX, |_, _| true, |_, message| databases.on_notice(&message.payload));
            }
        }
        tokio::time::sleep(RESUBSCRIBE_DELAY).await;
    }
}
