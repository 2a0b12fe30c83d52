//! The command line, as people and scripts use it.

mod answers;
mod calls;
mod command_line;
mod daily;
mod endings;
mod operating;
mod reference;
mod variables;
mod words;
