//! The client for the raw key space: ordered key-value pairs without versions or transactions.

use bytes::Bytes;

use super::range::Page;
use super::{Link, Pair, Range, owned, string};
use crate::resp::Reply;
use crate::{Effect, Error};

/// A column family of the key space `raw`. Each key is linearizable, and each write runs at most once.
#[derive(Clone, Debug)]
pub struct Raw<L> {
    link: L,
    column: Option<Bytes>,
}

#[allow(clippy::missing_errors_doc, reason = "`Error` explains them")]
impl<L: Link> Raw<L> {
    /// The column family `default`.
    pub fn new(link: L) -> Self {
        Self { link, column: None }
    }

    /// Chooses the column family: `default`, `write` or `lock`.
    #[must_use]
    pub fn column(mut self, name: &str) -> Self {
        self.column = Some(owned(name));
        self
    }

    /// The value of a key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        match self.call(Effect::Read, "GET", vec![owned(key)]).await? {
            Reply::Nil => Ok(None),
            value => string(value).map(Some),
        }
    }

    /// Sets a key to a value.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.call(Effect::Once, "PUT", vec![owned(key), owned(value)])
            .await
            .map(drop)
    }

    /// Removes a key, if it exists.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.call(Effect::Once, "DEL", vec![owned(key)]).await.map(drop)
    }

    /// All pairs of a range. They are read [page](Self::page) by page, so they are not a consistent snapshot.
    pub async fn range(&self, mut range: Range) -> Result<Vec<Pair>, Error> {
        let mut pairs = Vec::new();
        while let Some(page) = self.page(&mut range).await? {
            pairs.extend(page);
        }
        Ok(pairs)
    }

    /// Reads the next page and removes it from the range, or returns `None` at its end. Each page is consistent, and
    /// may be empty. An error leaves the range unchanged.
    pub async fn page(&self, range: &mut Range) -> Result<Option<Vec<Pair>>, Error> {
        if range.is_exhausted() {
            return Ok(None);
        }
        let mut page = Page::read(self.call(Effect::Read, "SCAN", range.options()).await?)?;
        Ok(Some(range.advance(page.take_pairs()?, page.cursor)))
    }

    async fn call(&self, effect: Effect, name: &'static str, args: Vec<Bytes>) -> Result<Reply, Error> {
        let mut words = vec!["RAW".into(), name.into()];
        words.extend(args);
        if let Some(column) = &self.column {
            words.extend(["CF".into(), column.clone()]);
        }
        self.link.call(effect, &words).await
    }
}
