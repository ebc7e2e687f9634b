//! The layer between the front ends (RESP, HTTP, gRPC) and the store. A front end only parses and encodes. Permissions
//! and the meaning of answers are decided here, so that no protocol can bypass the rules of another. Nothing here does
//! I/O or reads a clock.
//!
//! | module | subject |
//! | --- | --- |
//! | `gate` | authentication, authorization, and the entries of `ACL LOG` |
//! | `audit` | the audit log of administrative commands |
//! | `request` | typed requests: the permission that each needs, and what it asks of the store |
//! | [`arguments`] | parses ids, slots and tokens |
//! | [`ordered`] | calls on ordered keys, and the permissions that they need |
//! | [`etcd`] | the same for etcd's key space |
//! | `etcd_auth` | the same for etcd's users and roles |
//! | `outcome` | typed answers and failures |
//! | `error_replies` | the error texts for refused requests and unknown outcomes |
//! | `field` | rows with named fields |
//! | `listing` | the controller's lists, as such rows |
//! | `operations` | words for what the scheduler does, and why |
//! | `survey` | merges the reports of all nodes: hot keys, slow commands, whether a node may stop |

pub mod arguments;
pub mod error_replies;
pub mod etcd;
pub mod ordered;

mod audit;
mod etcd_auth;
mod field;
mod gate;
mod listing;
mod operations;
mod outcome;
mod request;
mod survey;

pub use audit::{AUDIT, Audit, who};
pub use field::{Field, Row};
pub use gate::{Access, Admission, Attempt, CUT_OFF, Denied, Forbidden, Reach, Refusal, authorize, quoted};
pub use listing::{Listing, route_row};
pub use outcome::{Done, Expected, Failed, Fault, Outcome};
pub use request::{Prepared, Request, placement_words};
pub use survey::{SURVEY_ROWS_MAX, Survey, survey_right};
