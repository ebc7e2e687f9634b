//! What lies between the front ends and the store. A front end parses and encodes. Who may do what, and what an answer means,
//! is decided here, so that no protocol is a way around the rules of another. Nothing here does I/O or reads a clock.
//!
//! | module | subject |
//! | --- | --- |
//! | `gate` | logins and rights, and what is kept of refusals |
//! | `audit` | the lines that say who has changed what |
//! | `request` | typed requests: the right that each needs, and what it asks of the store |
//! | [`arguments`] | ids, slots and tokens as clients write them |
//! | [`ordered`] | calls on ordered keys, and the rights that they need |
//! | `outcome` | typed answers and failures |
//! | `listing` | what the controller lists, as rows with named fields |
//! | `survey` | hot keys and slow commands of all nodes |

pub mod arguments;
pub mod ordered;

mod audit;
mod gate;
mod listing;
mod outcome;
mod request;
mod survey;

pub use audit::{AUDIT, Audit, who};
pub use gate::{Access, Admission, Attempt, CUT_OFF, Denied, Forbidden, Refusal, judge, quoted};
pub use listing::{Field, Listing, Row, route_row};
pub use outcome::{Done, Expected, Failed, Fault, Outcome};
pub use request::{Prepared, Request, placement_words};
pub use survey::{SURVEY_ROWS_MAX, Survey, survey_right};
