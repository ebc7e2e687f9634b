//! The thread that computes slow hashes, one at a time.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_acl::SlowHash;

use super::changes::Wish;
use super::logins::SaltedGuess;

pub(crate) enum Job {
    Login(SaltedGuess),
    Change(Wish),
}

pub(crate) enum Hashed {
    Login(SlowHash),
    Change(Wish),
}

/// The thread ends when this is dropped.
pub(crate) struct Hasher {
    jobs: Sender<Job>,
    done: Receiver<Hashed>,
}

impl Hasher {
    pub(crate) fn spawn(cluster: u128, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let ((jobs, waiting), (finish, done)) = (channel(), channel());
        std::thread::Builder::new()
            .name("passwords".to_owned())
            .spawn(move || {
                for job in waiting {
                    let hashed = match job {
                        Job::Login((user, password, salt)) => {
                            Hashed::Login(SlowHash::of(salt.unwrap_or(cluster), &user, password))
                        }
                        Job::Change(mut wish) => {
                            if let Some(rules) = wish.change.rules_mut() {
                                let salt = rules.salt.unwrap_or(cluster);
                                rules.hash(|user, password| SlowHash::of(salt, user, password));
                            }
                            Hashed::Change(wish)
                        }
                    };
                    if finish.send(hashed).is_err() {
                        return;
                    }
                    wake();
                }
            })?;
        Ok(Self { jobs, done })
    }

    pub(crate) fn begin(&self, job: Job) {
        assert!(self.jobs.send(job).is_ok(), "the thread for passwords has ended");
    }

    pub(crate) fn completed(&self) -> Option<Hashed> {
        self.done.try_recv().ok()
    }
}
