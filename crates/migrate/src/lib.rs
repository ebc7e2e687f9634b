//! Import and export: copies data from Redis into Quorate and back, and restores selected keys from a backup. This
//! crate is a client of the cluster. Flags and printing are left to the executable.
//!
//! ```text
//! a Redis, an RDB file, commands  -- read/ -->  items  -- plan -->  writes  -- import/ -->  the cluster
//! a backup  -- read/records -->  items  -- plan -->  writes  -- restore -->  the cluster
//! a snapshot  -- export/ -->  items  -->  a file,  or  -- plan -->  writes  -->  a Redis
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `item` | the common representation of all sources: parts of keys, commands, and what must be left out |
//! | `stream`, `placeholders` | streams as commands and in RDB encoding; pending entries whose entry was deleted |
//! | `bloom`, `dialect` | Bloom filters; where the sources' JSON commands differ from Quorate's |
//! | `libraries` | function libraries |
//! | `indexes` | the definitions of search indexes |
//! | `read` | the sources |
//! | `plan`, `content` | turn an item into writes for Quorate or Redis |
//! | `import` | sends writes in batches, exactly once and in order, and resumes after a crash; follows a Redis as its replica |
//! | `restore` | sends selected keys of a backup to a live cluster |
//! | `export` | writes a snapshot of the cluster to a file or a Redis; keeps a Redis or another cluster current |
//! | `compare` | lists the keys that differ between the cluster and another server |
//! | [`etcd`] | imports a running etcd into one of the key spaces for its clients, and compares the two |
//! | `bookkeeping` | the keys in which followers keep their positions |
//! | `user_data` | keeps those keys, and withheld deadlines, out of restores and exports |
//! | `audit`, `session` | how followers notice other clients' writes; how they fetch replies that were lost |
//! | `input`, `link` | incremental reading of files and sockets; a pipelined connection |
//! | `cluster`, `redis`, `remote` | the connections to Quorate, to Redis, and to either |
//! | `tally`, `observer`, `failure` | counts, progress reports and errors |
//! | `pace` | the rate limit |

mod audit;
mod bloom;
mod bookkeeping;
mod cluster;
mod compare;
mod content;
mod dialect;
pub mod etcd;
mod export;
mod failure;
mod import;
mod indexes;
mod input;
mod item;
mod libraries;
mod link;
mod observer;
mod pace;
mod placeholders;
mod plan;
mod read;
mod redis;
mod remote;
mod restore;
mod session;
mod stream;
mod tally;
mod user_data;

pub use cluster::Nodes;
pub use compare::{Compare, Compared, Finding, Fingerprint, IndexFinding, Mismatch, StreamPart};
pub use export::file::Format;
pub use export::follow::{Followed, FollowingExport};
pub use export::{Export, Snapshot};
pub use failure::{Cause, Failure};
pub use import::Import;
pub use import::follow::{Following, Signals, unfinished_import};
pub use indexes::restore_indexes;
pub use item::Reason;
pub use observer::{Observer, Progress};
pub use pace::Pace;
pub use plan::{Choices, Existing};
pub use restore::{Page, Restore, Survey};
pub use tally::{Tally, Type};
pub use user_data::UserData;
