//! Ranks services by the words that their names and descriptions share with a question.
//!
//! The score is BM25, and there is no index: a [`Ranking`] reads each service once. To search a realm, every node
//! ranks its own services and sends a [`Shortlist`], and one node merges them.
//!
//! ```
//! use sinew_search::{ABOUT, Question, Ranking};
//!
//! let question = Question::new("print a label for my parcel");
//! let metadata = [(ABOUT.to_owned(), "Prints the shipping label of a parcel".to_owned())];
//! let mut ranking = Ranking::new(&question);
//! ranking.add("parcels.label", &metadata[..]);
//! ranking.add("images.resize", Vec::new());
//! assert_eq!(ranking.results(|_| 1)[0].name, "parcels.label");
//! ```

#![warn(missing_docs)]

mod about;
mod accents;
mod question;
mod ranking;
mod score;
mod words;

pub use about::{ABOUT, MAX_ABOUT, about};
pub use question::Question;
pub use ranking::{MIN_FIT, Ranking, Shortlist};
