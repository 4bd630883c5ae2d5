//! The README and the guide work as printed.

mod commands;
mod guide;
mod operating;
mod reader;
mod readme;
mod restore_page;
mod tutorials;
