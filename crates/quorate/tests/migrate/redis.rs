//! A redis-server of the test's own.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate::client::{Client, Reply};

use crate::support::{TIMEOUT, ask, free_ports, until};

pub(crate) const PASSWORD: &str = "hush-hush";

pub(crate) struct Redis {
    command: Command,
    child: Child,
    pub(crate) port: u16,
    pub(crate) dir: tempfile::TempDir,
}

impl Redis {
    /// Starts the Redis 8 whose path is in `QUORATE_REDIS_8`.
    pub(crate) fn start(more: &[&str]) -> Self {
        Self::start_of(&std::env::var("QUORATE_REDIS_8").unwrap(), more)
    }

    pub(crate) fn start_of(program: &str, more: &[&str]) -> Self {
        let ([port], dir) = (free_ports(), tempfile::tempdir().unwrap());
        let mut command = Command::new(program);
        let child = command
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""])
            .args(["--enable-debug-command", "yes", "--requirepass", PASSWORD])
            .args(more)
            .current_dir(&dir)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let redis = Self {
            command,
            child,
            port,
            dir,
        };
        redis.wait_ready();
        redis
    }

    /// Kills it, and starts it with what it has saved.
    pub(crate) fn restart(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.child = self.command.spawn().unwrap();
        self.wait_ready();
    }

    fn wait_ready(&self) {
        until("Redis answers", || {
            Client::connect(&self.url(), TIMEOUT)
                .is_ok_and(|mut client| ask(&mut client, "PING") == Reply::Simple("PONG".into()))
        });
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://:{PASSWORD}@127.0.0.1:{}", self.port)
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(&self.url(), 6 * TIMEOUT).unwrap()
    }

    /// Runs commands, none of which may fail, and returns the last reply.
    pub(crate) fn run(&self, commands: &[&str]) -> Reply {
        let mut client = self.client();
        let replies = commands.iter().map(|command| ask(&mut client, command));
        let replies = replies.inspect(|reply| assert!(!matches!(reply, Reply::Error(_)), "{reply:?}"));
        replies.fold(Reply::Nil, |_, reply| reply)
    }

    /// A digest of all keys and values, and of which keys have a TTL.
    pub(crate) fn digest(&self) -> Reply {
        self.run(&["DEBUG DIGEST"])
    }

    pub(crate) fn rdb(&self) -> PathBuf {
        self.dir.path().join("dump.rdb")
    }

    /// 612 keys in each of two databases: every type in its small and large encodings, and collections of many parts.
    pub(crate) fn fill(&self) {
        const SCRIPT: &str = r"
            for i = 1, 100 do
                redis.call('SET', 'string:' .. i, string.rep('ab\0\255\r\n', i), 'PXAT', '4102444800123')
                redis.call('SET', 'number:' .. i, i * 997 - 5000)
                redis.call('RPUSH', 'list:' .. i, i, '', 'x')
                redis.call('SADD', 'set:' .. i, i, i % 2 == 0 and -70000 or 'x')
                redis.call('ZADD', 'zset:' .. i, i / 7, 'a', '-inf', 'b', '1e300', i)
                redis.call('HSET', 'hash:' .. i, 'f', i, '', string.rep('v', i))
            end
            for _, name in ipairs({'', '{}', 'a}{b'}) do
                for i = 1, 1500 do
                    redis.call('RPUSH', 'l' .. name, i)
                    redis.call('SADD', 's' .. name, 'm' .. i)
                    redis.call('ZADD', 'z' .. name, i / 3, 'm' .. i)
                    redis.call('HSET', 'h' .. name, 'f' .. i, i)
                end
            end
            redis.call('PEXPIREAT', 'z', '4102444800123')
            redis.call('PEXPIREAT', 'hash:1', '4102444800123')";
        let mut client = self.client();
        for select in ["SELECT 0", "SELECT 3"] {
            ask(&mut client, select);
            assert_eq!(
                client.command(&[b"EVAL", SCRIPT.as_bytes(), b"0"]).unwrap(),
                Reply::Nil
            );
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
