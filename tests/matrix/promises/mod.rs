//! The columns of the matrix: a test for each promise, which takes every way that the table marks.

mod bandwidth;
mod break_off;
mod bystanders;
mod conditions;
mod entries;
mod folders;
mod history;
mod log;
mod quota;
mod revocation;
mod rights;
mod root;
