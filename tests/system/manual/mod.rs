//! The README and the guide work as printed.

mod capacity;
mod commands;
mod erase_page;
mod expansion;
mod guide;
mod macro_page;
mod operating;
mod reader;
mod readme;
mod restore_page;
mod tutorials;
