//! Starting, stopping, killing and restarting a broker.

pub(crate) mod hosts;
pub(crate) mod kill;
pub(crate) mod restart;
pub(crate) mod restricted_hosts;
pub(crate) mod service;
pub(crate) mod startup;
pub(crate) mod stop;
pub(crate) mod unmounted;
