//! `ringlog acl`, `quota` and `user`.

pub(super) mod acl;
pub(super) mod quota;
pub(super) mod user;
