//! The [everyday idioms](crate::idioms::ledger) under faults. All keys share one hash tag.

use super::client::Client;
use super::outcome::Failure;
use super::{Application, Shared, Task, lines};
use crate::idioms::ledger::{Ending, Ledger, SHORT_TTL_MS};
use std::time::Duration;

/// Requests per step. Without pauses, those of different clients overlap.
const BURST: usize = 4;

pub(super) struct Idioms {
    prefix: String,
    ledger: Shared<Ledger>,
}

impl Idioms {
    pub fn new(tag: &str) -> Idioms {
        Idioms { prefix: format!("{{{tag}}}"), ledger: Shared::default() }
    }
}

impl Application for Idioms {
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            for _ in 0..BURST {
                let (ticket, request) = self.ledger.lock().begin(&self.prefix, &mut client.rng);
                let start = client.start();
                let result = client.command_or_block(&request).await;
                client.end_write(start, &result.clone().map(|_| true));

                let ending = match &result {
                    Ok(reply) => Ending::Replied(reply.clone()),
                    Err(Failure::NotDone(_)) => Ending::Refused,
                    Err(_) => Ending::Unknown,
                };
                self.ledger.lock().end(ticket, ending);
                result?;
            }
            Ok(())
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(SHORT_TTL_MS)).await;

            let keys = self.ledger.lock().keys();
            let mut violations = Vec::new();
            for key in keys {
                violations.extend(key.check(&client.query(&key.final_read()).await?, false).err());
            }
            Ok(violations)
        })
    }

    fn history(&self) -> String {
        lines(&self.ledger.lock().keys())
    }
}
