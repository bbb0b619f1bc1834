//! Sends blocks with scripts to a host as a job, and takes over its outcome.

use super::Block;
use crate::limits::{RESP_LIGHT_SCRIPT_RESULT_BYTES_MAX, RESP_RESPONSE_BYTES_MAX, RESP_SCRIPT_VALUE_BYTES_MAX};
use crate::message::Manifest;
use crate::message::channel::ChannelCall;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::staging::StagingArea;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::job::{Program, ScriptJob};
use crate::ops::redis::script::{Abort, CountingClock, Fetched, Lane, Objects};
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use std::rc::Rc;

/// Runs blocks of one lane on a new staging area, and returns a reply for each.
pub(super) async fn stage_all(db: &Database<impl RedisBackend>, staging: &StagingArea, blocks: &[Block]) -> Vec<Response> {
    let env = &blocks[0].env;
    let mut fetched = Fetched::default();
    loop {
        // If every block has failed, do not wait for a script thread: none may be free.
        let failures = blocks.iter().map(|block| block.progress.borrow().failure.clone().map(Response::from));
        if let Some(errors) = failures.collect() {
            return errors;
        }

        let job = job_of(db, staging, blocks, fetched.clone());
        let result = match &env.script_host {
            Some(host) => host.run(job).await.map_err(Abort::from),
            None => Ok(job.run(&env.shared.engine, Rc::new(CountingClock::default()))),
        };
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(abort) => {
                for block in blocks {
                    block.progress.borrow_mut().failure = Some(abort.clone());
                }
                continue;
            }
        };

        if let Some(object) = outcome.missing_object {
            match fetch(db, object, &mut fetched.objects).await {
                Ok(()) => continue,
                Err(error) => return vec![error; blocks.len()],
            }
        }

        // Only once, since a script may name other channels in each run.
        if fetched.receivers.is_empty() && !outcome.uncounted.is_empty() {
            let channels = Vec::from_iter(outcome.uncounted);
            let report = db.backend.call_channels(ChannelCall::CountReceivers(channels.clone())).await.unwrap_or_default();
            if report.counts.iter().any(|count| *count > 0) {
                fetched.receivers = channels.into_iter().zip(report.counts).collect();
                continue;
            }
        }

        staging.adopt(outcome.effects);
        let mut replies = Vec::with_capacity(blocks.len());
        for (block, (reply, progress)) in blocks.iter().zip(outcome.replies) {
            block.progress.replace(progress);
            replies.push(reply);
        }
        return replies;
    }
}

fn job_of(db: &Database<impl RedisBackend>, staging: &StagingArea, blocks: &[Block], fetched: Fetched) -> ScriptJob {
    let lane = blocks[0].lane;
    let result_bytes_max = match lane {
        Lane::Light => RESP_LIGHT_SCRIPT_RESULT_BYTES_MAX,
        Lane::Heavy => blocks[0].env.script_host.as_ref().map_or(RESP_RESPONSE_BYTES_MAX, |host| host.result_bytes_max()),
    };

    let programs = blocks.iter().map(|block| Program {
        commands: block.commands.clone(),
        script: block.script.clone(),
        // The commands of a block without scripts have been authorized already.
        authorizer: block.authorizer.clone().unwrap_or_else(|| db.backend.authorizer()),
        seed: db.runtime().random_fraction(),
        has_room: block.has_room,
        progress: block.progress.borrow().clone(),
    });
    ScriptJob { lane, origin: staging.hand_over(), programs: programs.collect(), fetched, result_bytes_max, room_bytes: usize::MAX }
}

async fn fetch(db: &Database<impl RedisBackend>, object: Manifest, objects: &mut Objects) -> Result<(), Response> {
    let held: usize = objects.values().map(Bytes::len).sum();
    if object.length > RESP_SCRIPT_VALUE_BYTES_MAX.saturating_sub(held) as u64 {
        return Err(Abort::LargeValue.into());
    }

    let id = object.id;
    let mut data = Vec::with_capacity(object.length as usize);
    let append = |piece: &[u8]| {
        data.extend_from_slice(piece);
        true
    };
    db.backend.download(object, append).await?;

    objects.insert(id, data.into());
    Ok(())
}
