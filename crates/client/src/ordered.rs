//! Ordered keys: the key spaces `raw` and `txn`, which are separate from each other and from Redis's keys.
//!
//! ```no_run
//! use quorate_client::ordered::Range;
//!
//! # async fn example(client: &quorate_client::Client) -> Result<(), quorate_client::Error> {
//! client.raw().put("log/0001", "started").await?;
//! let newest = client.raw().range(Range::prefix("log/").reversed().limit(10)).await?;
//!
//! client.txn().transaction(async |txn| {
//!     if let Some(draft) = txn.get("draft/7").await? {
//!         txn.delete("draft/7");
//!         txn.put("post/7", draft);
//!     }
//!     Ok(())
//! }).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A program without a runtime uses them in [`blocking::Client::run`](crate::blocking::Client::run).

use std::time::Duration;

use bytes::Bytes;
use quorate_client_core::ordered::Link;
#[doc(inline)]
pub use quorate_client_core::ordered::{Pair, Range, Raw, Snapshot, Transaction, Txn};
use quorate_client_core::{Effect, Moment};

use crate::Error;
use crate::client::{Client, RoutedCommand};
use crate::resp::Reply;

impl Client {
    /// The [ordered keys](crate::ordered) without transactions.
    #[must_use]
    pub fn raw(&self) -> Raw<Self> {
        Raw::new(self.clone())
    }

    /// The [ordered keys](crate::ordered) with transactions, which give snapshot isolation.
    #[must_use]
    pub fn txn(&self) -> Txn<Self> {
        Txn::new(self.clone())
    }
}

impl Link for Client {
    async fn call(&self, effect: Effect, words: &[Bytes]) -> Result<Reply, Error> {
        let args: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        self.run(RoutedCommand {
            effect,
            key: None,
            args: &args,
        })
        .await
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn now(&self) -> Moment {
        self.age()
    }

    fn patience(&self) -> Duration {
        self.deadline()
    }
}
