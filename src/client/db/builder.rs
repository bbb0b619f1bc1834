//! Options for each operation. A builder sends nothing until it is awaited.
//!
//! Builders implement [`IntoFuture`]. Call `.into_future()` where a `Future` is required, as in `tokio::spawn`.

pub use super::conditional::{ConditionalBuilder, TransactionBuilder};
pub use super::connect::ConnectBuilder;
pub use super::get_stream::GetStreamBuilder;
pub use super::put_stream::PutStreamBuilder;
pub use super::read::GetBuilder;
pub use super::swap::SwapBuilder;
pub use super::write::{DeleteBuilder, UpdateBuilder, WriteBuilder};
