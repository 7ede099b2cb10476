//! The routes of all areas.

use crate::web::Routes;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .merge(super::account::routes())
        .merge(super::alerts::routes())
        .merge(super::brokers::routes())
        .merge(super::consumers::routes())
        .merge(super::dashboard::routes())
        .merge(super::latency::routes())
        .merge(super::messages::routes())
        .merge(super::metrics::routes())
        .merge(super::schemas::routes())
        .merge(super::security::routes())
        .merge(super::sign_on::routes())
        .merge(super::sql::routes())
        .merge(super::topics::routes())
        .merge(super::users::routes())
}
