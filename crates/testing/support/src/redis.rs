//! Starts a real Redis, whose replies tests compare with those of Quorate.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// A `redis-server` without persistence, on a private Unix socket. It is killed when this value is dropped.
pub struct RedisServer {
    process: Child,
    directory: PathBuf,
}

impl RedisServer {
    /// Starts the reference of all comparisons: the Redis 8 whose path is in `QUORATE_REDIS_8`.
    ///
    /// # Panics
    /// If the program is missing.
    #[must_use]
    pub fn start() -> Self {
        Self::named_by("QUORATE_REDIS_8")
    }

    /// Starts the server whose path is in an environment variable, such as `QUORATE_VALKEY`.
    ///
    /// # Panics
    /// If the program is missing.
    #[must_use]
    pub fn named_by(variable: &str) -> Self {
        let program = std::env::var(variable).unwrap_or_else(|error| panic!("{variable}: {error}"));
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let directory = std::env::temp_dir().join(format!("quorate-redis-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a temporary directory");
        let process = Command::new(program)
            .args([
                "--port",
                "0",
                "--save",
                "",
                "--appendonly",
                "no",
                "--unixsocket",
                "socket",
            ])
            .current_dir(&directory)
            // SORT ALPHA and Lua compare strings by the locale.
            .env("LC_ALL", "C")
            .stdout(Stdio::null())
            .spawn()
            .expect("redis-server is installed");
        Self { process, directory }
    }

    /// Opens a new connection.
    ///
    /// # Panics
    /// If the server does not listen within a minute.
    #[must_use]
    pub fn connect(&self) -> UnixStream {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            match UnixStream::connect(self.directory.join("socket")) {
                Ok(socket) => return socket,
                Err(error) => assert!(Instant::now() < deadline, "redis-server: {error}"),
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
