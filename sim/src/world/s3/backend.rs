//! Connects the S3 operations to their peer, and to the data of a client.

use crate::world::redis::Frontend;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::Failure;
use henge::unstable::auth::Action;
use henge::unstable::s3::{Algorithm, ChunkWriter, Digester, Digests, Error, Payload, S3Backend};

/// The body of a request.
pub(crate) struct Data {
    pub bytes: Bytes,
    /// The pause before its last byte (microseconds).
    pub stall: u64,
}

/// [`Data`] on its way to a peer.
pub(super) struct Incoming<'a>(pub &'a Task, pub Data);

pub(super) fn digests_of(bytes: &[u8]) -> Digests {
    let mut digester = Digester::new(None);
    digester.update(bytes);
    digester.finish()
}

impl S3Backend for Frontend {
    type Objects = Task;

    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn may(&self, _: Action<'_>) -> bool {
        true
    }

    fn unrestricted(&self) -> Frontend {
        self.clone()
    }

    fn object_layer(&self) -> Task {
        self.task.clone()
    }
}

impl Payload<Frontend> for Incoming<'_> {
    fn length(&self) -> u64 {
        self.1.bytes.len() as u64
    }

    fn require(&mut self, _: Algorithm) -> Result<(), Error> {
        unreachable!("no simulated upload has a checksum");
    }

    async fn read_all(self) -> Result<(Bytes, Digests), Error> {
        let Incoming(task, Data { bytes, stall }) = self;
        task.wait(stall).await;
        Ok((bytes.clone(), digests_of(&bytes)))
    }

    async fn write_to(self, writer: &mut ChunkWriter<Task>) -> Result<Digests, Error> {
        let Incoming(task, Data { mut bytes, stall }) = self;
        let digests = digests_of(&bytes);
        writer.write(bytes.split_to(bytes.len().saturating_sub(1))).await?;
        task.wait(stall).await;
        writer.write(bytes).await?;
        Ok(digests)
    }
}
