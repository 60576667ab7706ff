//! The tests' AMQP 0-9-1 codec. It is independent of the broker's, and can encode invalid input.

pub mod frame;
pub mod method;
pub mod properties;
pub mod reader;
pub mod value;

pub use method::{Argument, Method};
pub use properties::{PERSISTENT, Properties, TRANSIENT};
pub use reader::{Malformed, Reader};
pub use value::{Table, Value};
