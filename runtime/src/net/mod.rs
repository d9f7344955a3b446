//! TCP on any runtime.

mod dyn_network;
mod network;
mod staggered;

pub use self::dyn_network::{DynListener, DynNetwork, DynStream};
pub use self::network::{Accept, Network};
pub use self::staggered::connect_staggered;
