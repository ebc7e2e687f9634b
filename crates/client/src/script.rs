//! Lua scripts.

use std::sync::Arc;
use std::time::Instant;

use crate::resp::Reply;
use crate::{Client, Command, Error};

/// The node's exact error for an unknown digest. Any other NOSCRIPT error was returned by a script that did run.
const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// A Lua script. It is sent by its digest, and by its text only if the cluster does not know that. It is cheap to clone.
///
/// ```no_run
/// use quorate_client::{Client, Script, resp::Reply};
///
/// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
/// let unlock = Script::new("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])");
/// let was_mine = client.eval(&unlock.call().key("lock").arg("me")).await? == Reply::Int(1);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Script {
    text: Arc<[u8]>,
    digest: Arc<str>,
    only_reads: bool,
}

impl Script {
    /// A script that may write. Each call runs once, however often it is sent.
    pub fn new(text: impl AsRef<[u8]>) -> Self {
        Self {
            digest: sha1_smol::Sha1::from(&text).digest().to_string().into(),
            text: text.as_ref().into(),
            only_reads: false,
        }
    }

    /// A script that may only read, as with `EVAL_RO`. It needs no session (the identity for exactly-once writes).
    pub fn read_only(text: impl AsRef<[u8]>) -> Self {
        Self {
            only_reads: true,
            ..Self::new(text)
        }
    }

    /// The SHA-1 of the text, in hexadecimal.
    #[must_use]
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// A call without keys and arguments so far.
    pub fn call(&self) -> ScriptCall {
        ScriptCall {
            script: self.clone(),
            keys: Vec::new(),
            args: Vec::new(),
        }
    }
}

/// A [`Script`] with keys and arguments, for [`Client::eval`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct ScriptCall {
    script: Script,
    keys: Vec<Vec<u8>>,
    args: Vec<Vec<u8>>,
}

impl ScriptCall {
    /// Adds to `KEYS`.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.keys.push(key.as_ref().to_vec());
        self
    }

    /// Adds to `ARGV`.
    pub fn arg(mut self, arg: impl AsRef<[u8]>) -> Self {
        self.args.push(arg.as_ref().to_vec());
        self
    }

    /// The call as a command with the script's text, for [`Client::transaction`].
    #[must_use]
    pub fn command(&self) -> Command {
        self.by("EVAL", &self.script.text)
    }

    fn by(&self, name: &str, script: &[u8]) -> Command {
        let command = if self.script.only_reads {
            Command::read(format!("{name}_RO"))
        } else {
            Command::write(name)
        };
        command
            .arg(script)
            .arg(self.keys.len().to_string())
            .args(&self.keys)
            .args(&self.args)
    }
}

impl Client {
    /// Runs a script, and returns what it returns.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A script that fails or returns an error gives [`Error::Refused`]; as in Redis, what it wrote before
    /// stays.
    pub async fn eval(&self, call: &ScriptCall) -> Result<Reply, Error> {
        let begun = Instant::now();
        match self
            .command(&call.by("EVALSHA", call.script.digest.as_bytes()))
            .await
        {
            // NOSCRIPT is the final answer for that write, so no attempt of it can still run. EVAL is sent as a new
            // write.
            Err(Error::Refused(error)) if error.to_string() == NO_SCRIPT => {
                let left = self.deadline().saturating_sub(begun.elapsed());
                self.within(left).command(&call.command()).await
            }
            result => result,
        }
    }
}
