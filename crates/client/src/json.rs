//! JSON documents as Rust values, through serde.

use quorate_client_core::invalid;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::replies::{count, value};
use crate::resp::Reply;
use crate::{Client, Command, Error};

/// Paths are JSONPath, in which `$` is the whole document. See [`Error`] for the errors of all methods. A value that
/// cannot be converted to or from JSON is [`Error::Refused`].
#[allow(clippy::missing_errors_doc, reason = "documented once, above")]
impl Client {
    /// Replaces the matches of a path, or adds the member that it names. The path `$` also creates the document. Returns
    /// false if the object for a new member does not exist.
    pub async fn json_set(
        &self,
        key: impl AsRef<[u8]>,
        path: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<bool, Error> {
        let set = Command::write("JSON.SET").key(key).arg(path).arg(encode(value)?);
        Ok(self.command(&set).await? != Reply::Nil)
    }

    /// Like [`Client::json_set`], but applies a JSON Merge Patch: members that it lacks stay, and its nulls delete.
    pub async fn json_merge(
        &self,
        key: impl AsRef<[u8]>,
        path: &str,
        patch: &(impl Serialize + ?Sized),
    ) -> Result<bool, Error> {
        let merge = Command::write("JSON.MERGE")
            .key(key)
            .arg(path)
            .arg(encode(patch)?);
        Ok(self.command(&merge).await? != Reply::Nil)
    }

    /// The whole document; `None` if the key does not exist.
    pub async fn json_get<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        decode(self.command(&Command::read("JSON.GET").key(key)).await?)
    }

    /// The matches of a path; none if the key does not exist.
    pub async fn json_select<T: DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        path: &str,
    ) -> Result<Vec<T>, Error> {
        // The server would answer a legacy path with one value, which could be mistaken for a list of matches.
        if !matches!(path.as_bytes(), [b'$'] | [b'$', b'.' | b'[', ..]) {
            return Err(invalid("a JSONPath begins with $"));
        }
        Ok(decode(
            self.command(&Command::read("JSON.GET").key(key).arg(path))
                .await?,
        )?
        .unwrap_or_default())
    }

    /// Deletes the matches of a path, and returns their number.
    pub async fn json_delete(&self, key: impl AsRef<[u8]>, path: &str) -> Result<u64, Error> {
        count(
            self.command(&Command::write("JSON.DEL").key(key).arg(path))
                .await?,
        )
    }
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value)
        .map_err(|error| invalid(&format!("the value cannot be written as JSON: {error}")))
}

fn decode<T: DeserializeOwned>(reply: Reply) -> Result<Option<T>, Error> {
    let decoded = value(reply)?
        .map(|text| serde_json::from_slice(&text))
        .transpose();
    decoded.map_err(|error| invalid(&format!("the document does not fit the type: {error}")))
}
