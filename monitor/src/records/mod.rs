//! Reads a topic's records for users: pages of a search, and their text and export formats.

mod browse;
mod export;
mod filter;
mod reader;
mod text;

pub use browse::{Cursor, Order, Page, Search, Start, browse};
pub use export::{CSV_HEADER, csv_line, csv_record, json_record};
pub use filter::{Field, Filter};
pub use reader::{Ranges, Reader};
pub use text::{Encoding, Payload, hex_dump, indent_json, parse_hex, parse_time, time_text};
