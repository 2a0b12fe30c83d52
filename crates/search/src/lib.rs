//! Ranks services by the words they share with a question.
