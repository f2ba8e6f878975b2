//! The tests of the server's binary, its connections and its test double.

mod command_line;
mod connections;
mod disk_states;
mod log_output;
mod test_double;
