//! What a node does when devices ask for more than it can do: turns for reads and requests, rate limits, back-off and the commit delay.

pub mod back_off;
pub(crate) mod commit_delay;
pub(crate) mod flow_control;
pub(crate) mod queue;
pub(crate) mod rate_limit;
pub mod reads;
pub(crate) mod window;
